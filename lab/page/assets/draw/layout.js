// Positions of members: on a circle, or on a disc when there are many. Partition sides are laid out apart.
import { sum } from "moot/model/state.js";

export const CIRCLE_MAX = 16; // members on a circle
export const NAME_HEIGHT = 24; // pixels for the name below a member
const NAME_WIDTH = 48;
const GOLDEN_ANGLE = 2.399963;
const MARGIN = 12;

// The position of each agent, and a circle around each side.
export function arrange(sides, width, height) {
  const spots = new Map();
  const areas = [];
  const shares = sides.map((side) => Math.sqrt(side.length + 1));
  const isDisc = sides.flat().length > CIRCLE_MAX;
  let left = MARGIN;
  sides.forEach((side, number) => {
    const space = ((width - 2 * MARGIN) * shares[number]) / sum(shares);
    const area = { x: left + space / 2, y: height / 2, radius: Math.min(space / 2 - 5, height / 2 - MARGIN) };
    left += space;
    areas.push(area);
    if (isDisc) placeOnDisc(spots, side, area);
    else placeOnCircle(spots, side, area, sides.length === 1);
  });
  return { spots, areas, namesFit: !isDisc && namesFit([...spots.values()]) };
}

// Whether every member has space for a name below it.
function namesFit(spots) {
  const collide = (spot, other) =>
    Math.abs(spot.x - other.x) < NAME_WIDTH &&
    Math.abs(spot.y - other.y) < spot.radius + other.radius + NAME_HEIGHT * 0.75;
  return spots.every((spot) => spots.every((other) => spot === other || !collide(spot, other)));
}

function placeOnCircle(spots, side, { x, y, radius: reach }, isWhole) {
  const between = Math.sin(Math.PI / Math.max(2, side.length));
  const radius = Math.max(9, Math.min(isWhole ? 28 : 23, reach * 0.3, (reach - NAME_HEIGHT) * between * 0.6));
  const distance = side.length === 1 ? 0 : reach - radius - (isWhole ? NAME_HEIGHT / 2 : NAME_HEIGHT);
  side.forEach((agent, index) => {
    const angle = (2 * Math.PI * (index + (isWhole ? 0 : 0.5))) / side.length - Math.PI / 2;
    const [across, down] = [Math.cos(angle), Math.sin(angle)];
    spots.set(agent, { x: x + distance * across, y: y + distance * down - NAME_HEIGHT / 3, radius });
  });
}

// A sunflower spiral: as dense in the middle as at the edge.
function placeOnDisc(spots, side, { x, y, radius: reach }) {
  const radius = Math.min(21, (0.7 * reach) / Math.sqrt(side.length));
  const distance = reach - radius - 6;
  side.forEach((agent, index) => {
    const angle = index * GOLDEN_ANGLE;
    const far = distance * Math.sqrt((index + 0.5) / side.length);
    spots.set(agent, { x: x + far * Math.cos(angle), y: y + far * Math.sin(angle), radius });
  });
}
