/** Line and bar charts as SVG. Each has its own background, and follows the reader's light or dark scheme. */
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
  /** Vertical lines with a short label. */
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
const legendTop = plot.bottom + 66;
const legendRow = 20;
/** Longer series are drawn without dots. */
const dotsMax = 15;

const light = ["#0969da", "#c4540a", "#1a7f37", "#8250df", "#9a6700", "#57606a"];
const dark = ["#58a6ff", "#ff8f4d", "#56d364", "#c9a0ff", "#e8d44d", "#b1bac4"];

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
  let labelledAt = -Infinity;
  return frame(title, y, up, series, [
    ...across.ticks.map((tick) => text(across.at(tick), plot.bottom + 18, tickText(tick))),
    text((plot.left + plot.right) / 2, plot.bottom + 38, x.label),
    ...marks.toSorted((a, b) => a.x - b.x).map((mark) => {
      const at = across.at(mark.x);
      // Labels that would overlap are pushed to the right.
      labelledAt = Math.max(at, labelledAt + 11);
      return `<path class="mark" d="M${at} ${plot.top}V${plot.bottom}" stroke-dasharray="2 4" opacity=".6"/>` +
        text(labelledAt, plot.top - 5, mark.label);
    }),
    ...series.map((one, index) => {
      const pixels = one.points.map(([x, y]) => [across.at(middle(x)), up.at(middle(y))]);
      const isShown = (point: number[] | undefined): boolean => point?.every(Number.isFinite) === true;
      const path = pixels.map((point, at) =>
        isShown(point) ? (isShown(pixels[at - 1]) ? "L" : "M") + point.join(" ") : ""
      );
      const dots = pixels.length > dotsMax ? [] : pixels.filter(isShown);
      return coloured(
        one,
        index,
        stroke(path.join(""), one) + dots.map(([x, y]) => `<circle cx="${x}" cy="${y}" r="3"/>`).join(""),
      );
    }),
  ]);
}

export function barChart({ title, y, groups, series }: BarChart): string {
  const up = scaleOf(y, series.flatMap(({ values }) => values.flat()), plot.bottom, plot.top);
  const step = (plot.right - plot.left) / groups.length;
  const bar = step * 0.8 / series.length;
  return frame(title, y, up, series, [
    ...groups.map((group, at) => text(plot.left + (at + 0.5) * step, plot.bottom + 18, group)),
    ...series.map((one, index) => {
      const bars = one.values.map((value, at) => {
        const [left, top] = [round(plot.left + (at + 0.1) * step + index * bar), up.at(middle(value))];
        if (!Number.isFinite(top)) return "";
        return `<rect x="${left}" y="${top}" width="${round(bar - 2)}" height="${
          round(plot.bottom - top)
        }"/>`;
      });
      return coloured(one, index, bars.join(""));
    }),
  ]);
}

const middle = (figure: Figure): number => median([figure].flat().filter(Number.isFinite));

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

function frame(title: string, y: Axis, up: Scale, series: readonly Named[], body: readonly string[]): string {
  const columns = Math.max(...series.map(({ name }) => name.length)) > 24 ? 2 : 3;
  const height = legendTop + Math.ceil(series.length / columns) * legendRow;
  const legend = series.map((one, index) => {
    const left = round(plot.left + index % columns * (plot.right - plot.left) / columns);
    const top = legendTop + Math.floor(index / columns) * legendRow;
    return coloured(one, index, stroke(`M${left} ${top - 4}h22`, one, 4)) +
      text(left + 28, top, one.name, "start");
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
    "</svg>\n",
  ].join("\n");
}

function coloured({ colour }: Named, index: number, shapes: string): string {
  return `<g class="c${(colour ?? index) % light.length}" fill="currentColor">${shapes}</g>`;
}

function stroke(path: string, { isDashed }: Named, thickness = 2): string {
  const dashes = isDashed ? ' stroke-dasharray="6 3"' : "";
  return `<path d="${path}" fill="none" stroke="currentColor" stroke-width="${thickness}"${dashes}/>`;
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
