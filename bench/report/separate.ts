/** Moves lines that coincide a few pixels apart, so that none hides another. */

/** Not finite where a line has a gap. */
export type Pixel = readonly [x: number, y: number];

/** The least distance between lines: their width, and a pixel between them. */
const spacing = 3;
/** Further away, a point would show a wrong value. */
const shiftMax = spacing + 1;

/** Earlier lines stay where they are, and so do lines that merely cross. */
export function separate(lines: readonly (readonly Pixel[])[]): Pixel[][] {
  const placed: Pixel[][] = [];
  for (const line of lines) {
    const isCovered = (point: Pixel | undefined): boolean =>
      point !== undefined &&
      placed.some((other) => other.some((from, at) => distance(point, from, other[at + 1]) < spacing - 0.01));
    const covered = line.map(isCovered);
    // A line that changed sides from point to point would look noisier than it is.
    let sides = [1, -1];
    placed.push(line.map((point, at) => {
      const neighbours = [at - 1, at + 1].filter((other) => isShown(line[other]));
      const isHidden = covered[at] && (neighbours.length === 0 || neighbours.some((other) => covered[other]));
      if (!isHidden) {
        sides = [1, -1];
        return point;
      }
      const [before, after] = [at - 1, at + 1].map((other) =>
        neighbours.includes(other) ? line[other]! : point
      );
      const angle = Math.atan2(after![1] - before![1], after![0] - before![0]);
      for (let shift = 1; shift <= shiftMax; shift++) {
        for (const side of sides) {
          const step = side * shift;
          const moved: Pixel = [point[0] + step * Math.sin(angle), point[1] - step * Math.cos(angle)];
          if (isCovered(moved)) continue;
          sides = [side];
          return moved;
        }
      }
      return point;
    }));
  }
  return placed;
}

export function isShown(point: Pixel | undefined): point is Pixel {
  return point?.every(Number.isFinite) === true;
}

/** From a point to a segment, or to its start if it has no end. */
function distance([x, y]: Pixel, from: Pixel, to: Pixel | undefined): number {
  const [dx, dy] = isShown(to) ? [to[0] - from[0], to[1] - from[1]] : [0, 0];
  const share = Math.min(
    1,
    Math.max(0, ((x - from[0]) * dx + (y - from[1]) * dy) / (dx * dx + dy * dy || 1)),
  );
  return Math.hypot(x - from[0] - share * dx, y - from[1] - share * dy);
}
