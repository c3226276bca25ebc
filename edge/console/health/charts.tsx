/** Charts of the command rate and the write latency in scope, since the view was opened. */
import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import { pause } from "../api/follow.ts";
import { useLive } from "../api/live.ts";
import { Chart, scaleFor } from "../parts/chart.tsx";
import { commandRate, type Samples, writeLatencyMs } from "./metrics.ts";
import { roundMs } from "./rounds.ts";

const titles = ["Commands per second", "Write latency, median", "Write latency, 99th percentile"];
/** Five minutes. */
const pointsMax = 100;

interface Props {
  readonly samples: Samples;
  readonly groups: readonly string[];
}

export function Charts(props: Props): JSX.Element {
  const newest = useRef(props);
  newest.current = props;
  const [points, show] = useState<readonly { at: number; values: readonly (number | null)[] }[]>([]);
  useLive(async (signal) => {
    for (await pause(roundMs, signal); !signal.aborted; await pause(roundMs, signal)) {
      const { samples, groups } = newest.current;
      const rates = groups.flatMap((group) => commandRate(samples, group) ?? []);
      const total = rates.length === 0 ? null : rates.reduce((a, b) => a + b);
      const values = [total, writeLatencyMs(samples, 0.5), writeLatencyMs(samples, 0.99)];
      show((before) => [...before, { at: Date.now() / 1_000, values }].slice(-pointsMax));
    }
  }, []);
  const at = points.map((point) => point.at);
  const isKnown = (points.at(-1)?.values[0] ?? null) !== null;
  return (
    <section class="charts">
      {titles.map((title, index) => {
        const values = points.map((point) => point.values[index] ?? null);
        const last = values.at(-1) ?? null;
        // The quantiles are interpolated in the buckets of a histogram.
        const text = index === 0 ? last?.toFixed(0) : last === null ? undefined : `≈ ${last.toFixed(1)} ms`;
        return (
          <div key={title}>
            <p class="cost">
              {title}: <b>{text ?? (isKnown ? "no HTTP writes" : "…")}</b>
            </p>
            <Chart label={title} at={at} values={values} max={scaleFor(values)} height={64} />
          </div>
        );
      })}
    </section>
  );
}
