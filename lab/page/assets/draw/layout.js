// Positions of members: on a circle, or on a disc when there are many. Each side gets its own area.
import { sum } from "moot/model/state.js";

export const CIRCLE_MAX = 16; // members on a circle
const NAME_HEIGHT = 24; // pixels for the name below a member
export const ROLE_HEIGHT = 13; // and for its role
const NAME_WIDTH = 48;
const GOLDEN_ANGLE = 2.399963;
const PACKING = 0.76; // the largest radius, relative to the spiral's pitch, at which members do not overlap
const MARGIN = 8;

// The position of each agent, and a circle around each side. `gap` is the space between these circles.
export function arrange(sides, width, height, { gap, hasRoles }) {
  const labelHeight = NAME_HEIGHT + (hasRoles ? ROLE_HEIGHT : 0);
  const spots = new Map();
  const areas = [];
  const shares = sides.map((side) => Math.sqrt(side.length + 1));
  const isDisc = sides.flat().length > CIRCLE_MAX;
  const isUpright = height > width;
  const [length, breadth] = isUpright ? [height, width] : [width, height];
  let start = MARGIN;
  sides.forEach((side, number) => {
    const space = ((length - 2 * MARGIN - gap * (sides.length - 1)) * shares[number]) / sum(shares);
    const radius = Math.min(space / 2, breadth / 2 - (isDisc ? 2 : MARGIN));
    const [x, y] = isUpright ? [width / 2, start + space / 2] : [start + space / 2, height / 2];
    const area = { x, y, radius, agents: side };
    start += space + gap;
    areas.push(area);
    if (isDisc) placeOnDisc(spots, side, area);
    else placeOnCircle(spots, side, area, sides.length === 1, labelHeight);
  });
  return { spots, areas, namesFit: !isDisc && namesFit([...spots.values()], labelHeight) };
}

// Whether every member has space for a name below it.
function namesFit(spots, labelHeight) {
  const collide = (spot, other) =>
    Math.abs(spot.x - other.x) < NAME_WIDTH &&
    Math.abs(spot.y - other.y) < spot.radius + other.radius + labelHeight * 0.75;
  return spots.every((spot) => spots.every((other) => spot === other || !collide(spot, other)));
}

function placeOnCircle(spots, side, { x, y, radius: reach }, isWhole, labelHeight) {
  const between = Math.sin(Math.PI / Math.max(2, side.length));
  const radius = Math.max(9, Math.min(isWhole ? 28 : 23, reach * 0.3, (reach - labelHeight) * between * 0.6));
  const distance = side.length === 1 ? 0 : reach - radius - (isWhole ? labelHeight / 2 : labelHeight);
  const centre = { x, y: y - labelHeight / 3 };
  side.forEach((agent, index) => {
    const angle = (2 * Math.PI * (index + (isWhole ? 0 : 0.5))) / side.length - Math.PI / 2;
    const [across, down] = [Math.cos(angle), Math.sin(angle)];
    spots.set(agent, { x: x + distance * across, y: centre.y + distance * down, radius, centre });
  });
}

// A sunflower spiral: as dense in the middle as at the edge.
function placeOnDisc(spots, side, { x, y, radius: reach }) {
  const radius = Math.min(24, (PACKING * (reach - 4)) / (Math.sqrt(side.length) + PACKING));
  const distance = reach - radius - 4;
  side.forEach((agent, index) => {
    const angle = index * GOLDEN_ANGLE;
    const far = distance * Math.sqrt((index + 0.5) / side.length);
    spots.set(agent, { x: x + far * Math.cos(angle), y: y + far * Math.sin(angle), radius });
  });
}
