/** Formats journal records for transcripts. */
import type { JournalRecord } from "../../core/effects.ts";
import { describeBallot, describeEntry } from "../../core/message.ts";

export function describeRecord(record: JournalRecord): string {
  switch (record.kind) {
    case "accept":
      return `accept g${record.group} b=${describeBallot(record.ballot)} ${describeEntry(record.entry)}`;
    case "install":
      return `install g${record.group} b=${describeBallot(record.ballot)} above=${record.above} [${
        record.entries.map(describeEntry).join(", ")
      }]`;
    case "learn":
      return `learn g${record.group} above=${record.above} [${record.entries.map(describeEntry).join(", ")}]`;
    case "promise":
      return `promise g${record.group} b=${describeBallot(record.ballot)}`;
    case "decided":
      return `decided g${record.group} ≤${record.upTo}`;
    case "settled":
      return `settled g${record.group} ≤${record.upTo}${
        record.missed.length === 0 ? "" : ` but ${record.missed.join(", ")}`
      }`;
    case "rejoins":
      return `rejoins g${record.group} n${record.node}=${record.count}`;
    case "ceiling":
      return "ceiling";
    case "life":
      return "life";
    case "base":
      return `base g${record.group} ≤${record.snapshotMetadata.instance} b=${
        describeBallot(record.ballot)
      } [${record.entries.map(describeEntry).join(", ")}]`;
  }
}
