// Where members are drawn: on a circle, or on a disc when there are many, with a circle for each side of a partition.

export const CIRCLE_MAX = 16; // members on a circle
export const NAME = 24; // pixels for the name below a member
const NAME_WIDTH = 48;
const GOLDEN_ANGLE = 2.399963;
const MARGIN = 12;

// The place of each agent, and a circle around each side.
export function arrange(sides, width, height) {
  const spots = new Map();
  const areas = [];
  const shares = sides.map((side) => Math.sqrt(side.length + 1));
  const sum = shares.reduce((one, other) => one + other, 0);
  const isDisc = sides.flat().length > CIRCLE_MAX;
  let left = MARGIN;
  sides.forEach((side, number) => {
    const room = ((width - 2 * MARGIN) * shares[number]) / sum;
    const area = { x: left + room / 2, y: height / 2, radius: Math.min(room / 2 - 5, height / 2 - MARGIN) };
    left += room;
    areas.push(area);
    if (isDisc) placeOnDisc(spots, side, area);
    else placeOnCircle(spots, side, area, sides.length === 1);
  });
  return { spots, areas, namesFit: !isDisc && namesFit([...spots.values()]) };
}

// Whether every member has room for a name below it.
function namesFit(spots) {
  const collide = (one, other) =>
    Math.abs(one.x - other.x) < NAME_WIDTH && Math.abs(one.y - other.y) < one.radius + other.radius + NAME * 0.75;
  return spots.every((one) => spots.every((other) => one === other || !collide(one, other)));
}

function placeOnCircle(spots, side, { x, y, radius: reach }, isWhole) {
  const between = Math.sin(Math.PI / Math.max(2, side.length));
  const radius = Math.max(9, Math.min(isWhole ? 28 : 23, reach * 0.3, (reach - NAME) * between * 0.6));
  const distance = side.length === 1 ? 0 : reach - radius - (isWhole ? NAME / 2 : NAME);
  side.forEach((agent, place) => {
    const angle = (2 * Math.PI * (place + (isWhole ? 0 : 0.5))) / side.length - Math.PI / 2;
    const [across, down] = [Math.cos(angle), Math.sin(angle)];
    spots.set(agent, { x: x + distance * across, y: y + distance * down - NAME / 3, radius });
  });
}

// The order of seeds in a sunflower: as dense in the middle as at the edge.
function placeOnDisc(spots, side, { x, y, radius: reach }) {
  const radius = Math.min(21, (0.7 * reach) / Math.sqrt(side.length));
  const distance = reach - radius - 6;
  side.forEach((agent, place) => {
    const angle = place * GOLDEN_ANGLE;
    const far = distance * Math.sqrt((place + 0.5) / side.length);
    spots.set(agent, { x: x + far * Math.cos(angle), y: y + far * Math.sin(angle), radius });
  });
}
