/** Line and bar charts as SVG. Each has its own background, and follows the reader's light or dark scheme. */
import { isShown, type Pixel, separate } from "./separate.ts";
import { median } from "./statistics.ts";
import { count } from "./table.ts";

export interface Axis {
  readonly label: string;
  readonly isLog?: boolean;
  /** Default: round numbers that cover the data. */
  readonly ticks?: readonly number[];
}

interface Named {
  readonly name: string;
  /** An index into the palette. Default: the index of the series. */
  readonly colour?: number;
  readonly isDashed?: boolean;
}

/** A number, or one for each round: the chart shows their median and range. */
export type Figure = number | readonly number[];

export type Point = readonly [x: Figure, y: Figure];

export interface LineChart {
  readonly title: string;
  readonly x: Axis;
  readonly y: Axis;
  /** A point that the axes cannot show, such as NaN, leaves a gap. */
  readonly series: readonly (Named & { readonly points: readonly Point[] })[];
  /** Vertical lines with a short label, which the key explains. */
  readonly marks?: readonly { readonly x: number; readonly label: string; readonly meaning: string }[];
}

export interface BarChart {
  readonly title: string;
  readonly y: Axis;
  readonly groups: readonly string[];
  /** One value for each group; NaN for none. */
  readonly series: readonly (Named & { readonly values: readonly Figure[] })[];
}

const width = 720;
const plot = { left: 78, right: 696, top: 52, bottom: 292 } as const;
const keyTop = plot.bottom + 66;
const keyRow = 20;
/** A generous average at this font size. */
const letterWidth = 7.2;
/** Longer series are drawn without symbols. */
const symbolsMax = 15;

const light = ["#0969da", "#c4540a", "#1a7f37", "#8250df", "#9a6700", "#57606a", "#cf2283", "#0a8a94"];
const dark = ["#58a6ff", "#ff8f4d", "#56d364", "#c9a0ff", "#e8d44d", "#b1bac4", "#ff80c8", "#4fd8e0"];
/** Relative paths around a point: a circle, a square, a triangle, a diamond and another triangle. They tell lines apart without colour. */
const symbols = [
  "m-3.5 0a3.5 3.5 0 1 0 7 0a3.5 3.5 0 1 0-7 0",
  "m-3-3h6v6h-6z",
  "m0-5l4.5 8h-9z",
  "m0-4.5l4.5 4.5l-4.5 4.5l-4.5-4.5z",
  "m0 5l4.5-8h-9z",
];
const rangeNote = "Whiskers span the rounds.";

function scheme(background: string, text: string, grid: string, palette: readonly string[]): string {
  return `.page{fill:${background}}text{fill:${text}}.grid{stroke:${grid}}.mark{stroke:${text}}` +
    palette.map((colour, index) => `.c${index}{color:${colour}}`).join("");
}

const style = scheme("#fff", "#1f2328", "#d8dee4", light) +
  `@media(prefers-color-scheme:dark){${scheme("#0d1117", "#e6edf3", "#30363d", dark)}}`;

export function lineChart({ title, x, y, series, marks = [] }: LineChart): string {
  const all = series.flatMap(({ points }) => points);
  const across = scaleOf(x, all.flatMap((point) => point[0]), plot.left, plot.right);
  const up = scaleOf(y, all.flatMap((point) => point[1]), plot.bottom, plot.top);
  const exact = series.map(({ points }) =>
    points.map(([x, y]): Pixel => [across.at(middle(x)), up.at(middle(y))])
  );
  // A long dashed line is a reference, such as the offered load. It lies on top, and the data show through its gaps.
  const isReference = series.map(({ isDashed = false, points }) => isDashed && points.length > symbolsMax);
  const lines = separate(exact.map((line, index) => isReference[index] ? [] : line))
    .map((line, index) => isReference[index] ? exact[index]! : line);
  const isMoved = lines.some((line, index) => line.some((pixel, at) => pixel !== exact[index]![at]));
  const ranges = series.map(({ points }, index) =>
    points.map(([x, y], at) => {
      const pixel = exact[index]![at]!;
      if (!isShown(pixel)) return "";
      // A capped whisker for each of many points would cover the line.
      const cap = points.length > symbolsMax ? 0 : 3;
      return whisker(y, up, pixel[0], cap) + whisker(x, across, pixel[1], cap, true);
    }).join("")
  );
  const key: KeyEntry[] = [
    ...series.map((one, index) => ({
      name: one.name,
      sample: (left: number, top: number) =>
        coloured(
          one,
          index,
          stroke(`M${left} ${top}h26`, one) +
            (one.points.length > symbolsMax ? "" : symbol([left + 13, top], index)),
        ),
    })),
    ...[...new Map(marks.map(({ label, meaning }) => [label, meaning]))].map(([label, name]) => ({
      name,
      sample: (left: number, top: number) => text(left + 26, top + 4, `${label}:`, "end"),
    })),
  ];
  const notes = [
    ranges.some(Boolean) ? rangeNote : "",
    isMoved ? "Lines that coincide are drawn side by side." : "",
  ];
  return frame({ title, y, up, key, notes }, [
    ...across.ticks.map((tick) => text(across.at(tick), plot.bottom + 18, tickText(tick))),
    text((plot.left + plot.right) / 2, plot.bottom + 38, x.label),
    ...drawMarks(marks.map(({ x, label }) => ({ at: across.at(x), label }))),
    ...series.map((one, index) => coloured(one, index, thin(ranges[index]!, "currentColor"))),
    ...[...series.entries()].sort(([a], [b]) => Number(isReference[a]) - Number(isReference[b])).map(
      ([index, one]) => {
        const line = lines[index]!;
        const path = line.map((pixel, at) =>
          isShown(pixel) ? (isShown(line[at - 1]) ? "L" : "M") + pixel.map(round).join(" ") : ""
        );
        const dots = line.filter((pixel, at) =>
          isShown(pixel) && (line.length <= symbolsMax || !isShown(line[at - 1]) && !isShown(line[at + 1]))
        );
        return coloured(
          one,
          index,
          stroke(path.join(""), one) + dots.map((pixel) => symbol(pixel, index)).join(""),
        );
      },
    ),
  ]);
}

export function barChart({ title, y, groups, series }: BarChart): string {
  const up = scaleOf(y, series.flatMap(({ values }) => values.flat()), plot.bottom, plot.top);
  const step = (plot.right - plot.left) / groups.length;
  const bar = step * 0.8 / series.length;
  const leftOf = (group: number, index: number): number =>
    round(plot.left + (group + 0.1) * step + index * bar);
  const ranges = series.flatMap(({ values }, index) =>
    values.map((value, at) => whisker(value, up, leftOf(at, index) + bar / 2 - 1, 3))
  ).join("");
  const key = series.map((one, index) => ({
    name: one.name,
    sample: (left: number, top: number) =>
      coloured(one, index, `<path d="M${left + 14} ${top - 6}h12v12h-12z"/>`),
  }));
  return frame({ title, y, up, key, notes: [ranges && rangeNote] }, [
    ...groups.map((group, at) => text(plot.left + (at + 0.5) * step, plot.bottom + 18, group)),
    ...series.map((one, index) => {
      const bars = one.values.map((value, at) => {
        // A small value must not look like a missing one.
        const top = Math.min(up.at(middle(value)), plot.bottom - 1);
        if (!Number.isFinite(top)) return "";
        const size = `width="${round(bar - 2)}" height="${round(plot.bottom - top)}"`;
        return `<rect x="${leftOf(at, index)}" y="${top}" ${size}/>`;
      });
      return coloured(one, index, bars.join(""));
    }),
    `<g class="mark">${thin(ranges, "inherit")}</g>`,
  ]);
}

const middle = (figure: Figure): number => median([figure].flat());

/** A path from the lowest round to the highest, at the pixel `other` of the other axis. Empty if they are equal. */
function whisker(figure: Figure, scale: Scale, other: number, cap: number, isHorizontal = false): string {
  const pixels = [figure].flat().map(scale.at).filter(Number.isFinite);
  const [low, high] = [Math.min(...pixels), Math.max(...pixels)];
  if (high <= low) return "";
  const line = (...ends: Pixel[]): string =>
    `M${ends.map((end) => (isHorizontal ? end.toReversed() : end).map(round).join(" ")).join("L")}`;
  const caps = cap === 0 ? [] : [low, high].map((end) => line([other - cap, end], [other + cap, end]));
  return line([other, low], [other, high]) + caps.join("");
}

function drawMarks(marks: readonly { readonly at: number; readonly label: string }[]): string[] {
  let last = { label: "", end: -Infinity };
  return marks.filter(({ at }) => Number.isFinite(at)).toSorted((a, b) => a.at - b.at).map(
    ({ at, label }) => {
      const line =
        `<path class="mark" d="M${at} ${plot.top}V${plot.bottom}" stroke-dasharray="2 4" opacity=".6"/>`;
      const half = label.length * letterWidth / 2 + 2;
      // Labels that would overlap are pushed to the right, and a repeated one is left out.
      if (label === last.label && at - half < last.end) return line;
      last = { label, end: Math.max(at - half, last.end) + 2 * half };
      return line + text(last.end - half, plot.top - 5, label);
    },
  );
}

interface Scale {
  readonly ticks: readonly number[];
  /** The pixel of a value; not finite if it cannot be shown. */
  at(value: number): number;
}

function scaleOf(
  { isLog = false, ticks: given }: Axis,
  values: readonly number[],
  from: number,
  to: number,
): Scale {
  const ticks = given ?? ticksOf(values, isLog);
  const map = isLog ? Math.log : (value: number): number => value;
  const [low, high] = [map(ticks[0]!), map(ticks.at(-1)!)];
  return { ticks, at: (value) => round(from + (to - from) * (map(value) - low) / (high - low || 1)) };
}

/** Round numbers that cover the values. A linear axis starts at zero. */
export function ticksOf(values: readonly number[], isLog: boolean): number[] {
  const shown = values.filter((value) => Number.isFinite(value) && value > 0);
  if (shown.length === 0) return isLog ? [1, 10] : [0, 1];
  const [least, most] = [Math.min(...shown), Math.max(...shown)];
  const tidy = (value: number): number => Number(value.toPrecision(6));
  if (isLog) {
    const first = Math.floor(Math.log10(least));
    const length = Math.max(2, Math.ceil(Math.log10(most)) - first + 1);
    return Array.from({ length }, (_, at) => tidy(10 ** (first + at)));
  }
  const unit = 10 ** Math.floor(Math.log10(most / 6));
  const step = [1, 2, 5, 10].map((times) => times * unit).find((step) => most / step <= 6) ?? 10 * unit;
  return Array.from({ length: Math.ceil(most / step) + 1 }, (_, at) => tidy(at * step));
}

interface KeyEntry {
  readonly name: string;
  /** Draws it, 26 pixels wide, around a line at `top`. */
  sample(left: number, top: number): string;
}

interface Frame {
  readonly title: string;
  readonly y: Axis;
  readonly up: Scale;
  readonly key: readonly KeyEntry[];
  readonly notes: readonly string[];
}

function frame({ title, y, up, key, notes }: Frame, body: readonly string[]): string {
  const widest = 40 + letterWidth * Math.max(0, ...key.map(({ name }) => name.length));
  const columns = Math.max(1, Math.min(4, Math.floor((width - plot.left) / widest)));
  const noteTop = keyTop + Math.ceil(key.length / columns) * keyRow;
  const note = notes.filter(Boolean).join(" ");
  const height = noteTop + (note === "" ? 0 : keyRow);
  const legend = key.map(({ name, sample }, index) => {
    const left = round(plot.left + index % columns * (width - plot.left) / columns);
    const top = keyTop + Math.floor(index / columns) * keyRow;
    return sample(left, top - 4) + text(left + 32, top, name, "start");
  });
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" role="img" font-family="system-ui,sans-serif" font-size="13">`,
    `<title>${Bun.escapeHTML(title)}</title><style>${style}</style>`,
    `<rect class="page" width="${width}" height="${height}" rx="6"/>`,
    `<g font-weight="600" font-size="15">${text(width / 2, 24, title)}</g>`,
    `<g transform="rotate(-90)">${text(-(plot.top + plot.bottom) / 2, 16, y.label)}</g>`,
    ...up.ticks.map((tick) =>
      `<path class="grid" d="M${plot.left} ${up.at(tick)}H${plot.right}"/>` +
      text(plot.left - 6, up.at(tick) + 4, tickText(tick), "end")
    ),
    ...body,
    ...legend,
    ...note === ""
      ? []
      : [`<g font-size="12" opacity=".75">${text(plot.left, noteTop + 2, note, "start")}</g>`],
    "</svg>\n",
  ].join("\n");
}

function coloured({ colour }: Named, index: number, shapes: string): string {
  return `<g class="c${(colour ?? index) % light.length}" fill="currentColor">${shapes}</g>`;
}

function stroke(path: string, { isDashed }: Named): string {
  const dashes = isDashed ? ' stroke-dasharray="6 3"' : "";
  return `<path d="${path}" fill="none" stroke="currentColor" stroke-width="2"${dashes}/>`;
}

function thin(path: string, colour: string): string {
  return path === "" ? "" : `<path d="${path}" fill="none" stroke="${colour}"/>`;
}

function symbol(pixel: Pixel, index: number): string {
  return `<path d="M${pixel.map(round).join(" ")}${symbols[index % symbols.length]}"/>`;
}

function text(x: number, y: number, content: string, anchor = "middle"): string {
  return `<text x="${round(x)}" y="${round(y)}" text-anchor="${anchor}">${Bun.escapeHTML(content)}</text>`;
}

const round = (pixel: number): number => Math.round(pixel * 10) / 10;

function tickText(value: number): string {
  if (value >= 1e6) return `${value / 1e6} M`;
  if (value >= 1e5) return `${value / 1e3} k`;
  return Number.isInteger(value) ? count(value) : String(value);
}
