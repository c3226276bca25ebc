/** The regions on a map, with the round trips between them. */
import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import { geoEqualEarth, geoPath, type GeoPermissibleObjects, type GeoProjection } from "d3-geo";
import { feature } from "topojson-client";
import land from "world-atlas/land-110m.json";
import { placeOf } from "../../util/places.ts";
import { type Region, regionsShownMax } from "../api/scope.ts";
import { useWidth } from "../parts/width.ts";
import { Pulses } from "./pulses.tsx";
import type { Timeline } from "./timeline.ts";

// The types of topojson-client want literal types, which an imported JSON document does not have.
const continents = feature(land as never, land.objects.land as never) as GeoPermissibleObjects;

export interface MapProps {
  /** These get names and arcs. The rest of `all` are only dots. */
  readonly regions: readonly Region[];
  readonly all: readonly Region[];
  /** Milliseconds between two regions; null if it is not known. */
  readonly roundTrip: (a: string, b: string) => number | null;
  /** Why a region is unhealthy; null if it is healthy. */
  readonly trouble: (region: Region) => string | null;
  readonly timeline: Timeline | null;
}

const aspect = 0.56;

export function WorldMap({ regions, all, roundTrip, trouble, timeline }: MapProps): JSX.Element {
  const [box, width] = useWidth();
  const height = Math.round(width * aspect);
  const [names, everyName] = [regions.map(({ name }) => name), all.map(({ name }) => name)];
  const drawn = useMemo(
    () => width === 0 ? null : draw(names, everyName, width, height),
    [JSON.stringify([names, everyName]), width],
  );
  return (
    <div class="map" ref={box}>
      {drawn !== null && (
        <>
          <svg width={width} height={height} role="img" aria-label="Map of the regions">
            <path class="land" d={drawn.land} />
            {all.filter(({ name }) => !names.includes(name) && drawn.points.has(name)).map((region) => {
              const [x, y] = drawn.points.get(region.name)!;
              return (
                <g key={region.name} class={trouble(region) === null ? "region" : "region broken"}>
                  <title>{region.name}</title>
                  <circle cx={x} cy={y} r="3.5" />
                </g>
              );
            })}
            {drawn.links.map(({ from, to, path, middle }) => {
              const ms = roundTrip(from, to);
              const broken = regions.some((region) =>
                (region.name === from || region.name === to) && trouble(region) !== null
              );
              return (
                <g key={`${from} ${to}`} class={broken ? "way broken" : "way"}>
                  <path d={path} />
                  {ms !== null && !broken && (
                    <text x={middle[0]} y={middle[1]} dy="-5">{Math.round(ms)} ms</text>
                  )}
                </g>
              );
            })}
            {regions.map((region) => {
              const [x, y] = drawn.points.get(region.name)!;
              const why = trouble(region);
              return (
                <g key={region.name} class={why === null ? "region" : "region broken"}>
                  <circle cx={x} cy={y} r="5" />
                  <text x={x} y={y} dy="20">
                    <tspan class="name">{region.name}</tspan>
                    <tspan x={x} dy="13">{why ?? coordinates(region)}</tspan>
                  </text>
                </g>
              );
            })}
          </svg>
          {timeline !== null && (
            <Pulses
              timeline={timeline}
              regions={regions}
              isHealthy={(region) => trouble(region) === null}
              between={drawn.between}
            />
          )}
        </>
      )}
    </div>
  );
}

function coordinates({ coordinates }: Region): string {
  return coordinates.length === 0 ? "" : `coordinates ${coordinates.join(", ")}`;
}

type Point = [number, number];

interface Drawn {
  readonly land: string;
  readonly points: ReadonlyMap<string, Point>;
  readonly links: readonly { from: string; to: string; path: string; middle: Point }[];
  /** Points along the arc from one region to another. */
  readonly between: (from: string, to: string) => Point[];
}

function draw(names: readonly string[], everyName: readonly string[], width: number, height: number): Drawn {
  const known = everyName.filter((name) => placeOf(name) !== null);
  const unlocated = names.filter((name) => placeOf(name) === null);
  const projection = projectionFor(known.map((name) => placeOf(name)!.at), width, height);
  const points = new Map<string, Point>();
  for (const name of known) points.set(name, projection(placeOf(name)!.at)!);
  // Regions with an unknown location are placed in a row at the bottom.
  for (const [index, name] of unlocated.entries()) {
    points.set(name, [(index + 0.5) * width / unlocated.length, height - 40]);
  }
  const between = (from: string, to: string): Point[] => {
    const others = names.filter((name) => name !== from && name !== to).map((name) => points.get(name)!);
    const arcs = [1, -1].map((side) => curve(points.get(from)!, points.get(to)!, side));
    // The arc that keeps away from other regions, so that its round trip can be read.
    const [above, below] = arcs.map((arc) =>
      Math.min(...others.map((other) => distance(arc[steps / 2]!, other)))
    );
    return arcs[below! > above! ? 1 : 0]!;
  };
  const links = names.flatMap((from, index) =>
    names.slice(index + 1).map((to) => {
      const arc = between(from, to);
      return {
        from,
        to,
        path: `M${arc.map((point) => point.join()).join("L")}`,
        middle: arc[steps / 2]!,
      };
    })
  );
  return { land: geoPath(projection)(continents) ?? "", points, links, between };
}

/** Shows all places, and never less than a continent. */
function projectionFor(places: readonly Point[], width: number, height: number): GeoProjection {
  const projection = geoEqualEarth().clipExtent([[0, 0], [width, height]]);
  if (places.length === 0) return projection.fitSize([width, height], { type: "Sphere" });
  const side = width * 0.13;
  // Few places get room for arcs above them. Many cover the world, and need the whole height.
  const [top, bottom] = places.length > regionsShownMax ? [0.15, 0.85] : [0.3, 0.75];
  projection.fitExtent([[side, height * top], [width - side, height * bottom]], {
    type: "MultiPoint",
    coordinates: [...places],
  });
  const scaleMax = width * 0.6;
  if (!(projection.scale() < scaleMax)) {
    const mean = (axis: 0 | 1): number => places.reduce((sum, at) => sum + at[axis], 0) / places.length;
    projection.scale(scaleMax).translate([0, 0]);
    const [x, y] = projection([mean(0), mean(1)])!;
    projection.translate([width / 2 - x, height / 2 - y]);
  }
  return projection;
}

const steps = 12;

/** An arc above (`side` 1) or below (-1) the straight line. Its height grows with the distance. */
function curve([x, y]: Point, [toX, toY]: Point, side: number): Point[] {
  const rise = distance([x, y], [toX, toY]) * 0.18 * side;
  return Array.from({ length: steps + 1 }, (_, step) => {
    const part = step / steps;
    const lift = 4 * rise * part * (1 - part);
    return [round(x + (toX - x) * part), round(y + (toY - y) * part - lift)];
  });
}

const distance = (a: Point, b: Point): number => Math.hypot(a[0] - b[0], a[1] - b[1]);

const round = (value: number): number => Math.round(value * 10) / 10;
