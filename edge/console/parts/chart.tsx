/** A time-series chart in the colours of the page. */
import { useEffect, useRef } from "preact/hooks";
import type { JSX } from "preact";
import uPlot from "uplot";
import { useWidth } from "./width.ts";

export interface ChartProps {
  readonly label: string;
  /** Seconds since 1970. */
  readonly at: readonly number[];
  /** Null is a gap. */
  readonly values: readonly (number | null)[];
  /** The top of the scale, so that several charts can share one. */
  readonly max: number;
  readonly height: number;
}

/** The values between two gaps, which a line cannot show. */
function isolated({ data: [, values = []] }: uPlot): number[] {
  const isGap = (index: number): boolean => (values[index] ?? null) === null;
  return Array.from(values, (_, index) => index).filter((index) =>
    !isGap(index) && isGap(index - 1) && isGap(index + 1)
  );
}

/** The next round number at or above all values, and at least 5. */
export function scaleFor(values: readonly (number | null)[]): number {
  const most = Math.max(5, ...values.map((value) => value ?? 0));
  const power = 10 ** Math.floor(Math.log10(most));
  return [1, 2, 5, 10].find((step) => step * power >= most)! * power;
}

export function Chart({ label, at, values, max, height }: ChartProps): JSX.Element {
  const [box, width] = useWidth();
  const plot = useRef<uPlot | null>(null);
  const top = useRef(max);
  top.current = max;
  useEffect(() => {
    if (box.current === null || width === 0) return;
    const color = (name: string) => (): string => getComputedStyle(box.current!).getPropertyValue(name);
    plot.current = new uPlot(
      {
        width,
        height,
        padding: [7, 0, 7, 0],
        cursor: { show: false },
        legend: { show: false },
        scales: { x: { time: true }, y: { range: () => [0, top.current] } },
        axes: [{ show: false }, {
          size: 28,
          gap: 4,
          font: "10px system-ui",
          stroke: color("--dim"),
          grid: { stroke: color("--line"), width: 1 },
          ticks: { show: false },
          splits: () => [0, top.current],
          values: (_, splits) => splits.map((value) => value < 1_000 ? value : `${value / 1_000}k`),
        }],
        series: [{}, {
          stroke: color("--accent"),
          width: 1.5,
          points: { show: false, filter: isolated, size: 4, fill: color("--accent") },
          spanGaps: false,
        }],
      },
      [[], []],
      box.current,
    );
    const dark = matchMedia("(prefers-color-scheme: dark)");
    const redraw = (): void => plot.current?.redraw();
    dark.addEventListener("change", redraw);
    return () => {
      dark.removeEventListener("change", redraw);
      plot.current?.destroy();
    };
  }, [width, height]);
  useEffect(() => plot.current?.setData([[...at], [...values]]), [at, values, max, width]);
  return <div class="chart" ref={box} role="img" aria-label={label} />;
}
