/** Keeps the product's sentences from becoming an interface. See docs/design/calls.md#reasons-are-data. */
import { eachSource, lineAt, type Source, type Tree, type Violation } from "./sources.ts";

/** The files that may read messages, with the number of places. */
const readers: Readonly<Record<string, number>> = {
  // The errors of a program's handler.
  "services/queue/thrown.ts": 1,
  // Messages of other software.
  "edge/backups/destinations/s3_errors.ts": 1,
  "edge/backups/stored/encryption.ts": 1,
  "edge/cli/rollout/kubernetes.ts": 1,
  "edge/cluster/stop/eviction_probe.ts": 1,
  "edge/requests/failure.ts": 3,
  "edge/requests/tls_failure.ts": 1,
  // Only to avoid printing the same words twice, or a full stop after a question mark.
  "edge/cli/failure.ts": 2,
  "edge/cluster/document/refusals.ts": 1,
  // The messages of the oracles themselves.
  "tests/world/shrink.ts": 1,
  "tests/world/report/follow.ts": 4,
  // etcd's protocol has fixed texts for codes.
  "tests/world/work/adapters.ts": 1,
};

const sentence = String
  .raw`\b(?:message|reason|why|sentence|description|detail|refusal|remark|trouble|(?:reason|because|\))\??\.text)`;
const search = String
  .raw`\.(?:includes|startsWith|endsWith|(?:lastI|i)ndexOf|match(?:All)?|search|replace(?:All)?|split)\(`;
const reading = new RegExp(
  [
    String.raw`${sentence}[?!]?\s*${search}`,
    String.raw`\.(?:test|exec)\((?:[^()]|\([^()]*\))*?${sentence}\b`,
    String.raw`\.message [!=]== ["\x60] `,
    String.raw`\b(?:pending|notReady)\??\.\w+\(\((\w+)\) =>[^;]*?(?:\b\1${search}|\.(?:test|exec)\(\1\))`,
  ].join("|"),
  "g",
);

const output = String.raw`(?:String\(error\)|\b(?:advice|printed|stdout|stderr)\b)`;
const readingOutput = new RegExp(String.raw`\.(?:test|exec)\(${output}|${output}${search}`, "g");

export function sentenceReaders({ sources }: Tree): Violation[] {
  return eachSource(
    sources.filter((one) => isChecked(one) || isSimulator(one)),
    ({ path, text, code }, complain) => {
      // Taking the first line does not depend on any words.
      const found = [...code.matchAll(reading), ...isSimulator({ path }) ? code.matchAll(readingOutput) : []];
      const places = found.filter((match) => !text.startsWith('"\\n")', match.index + match[0].length));
      if (places.length <= (readers[path] ?? 0)) return;
      for (const { index } of places) {
        complain(
          lineAt(text, index),
          "Cannot match or cut a sentence: use core/reasons.ts, or a folder legacy for stored messages",
        );
      }
    },
  );
}

export function wholeMessages({ sources }: Tree): Violation[] {
  return eachSource(sources.filter(isChecked), ({ text, code }, complain) => {
    for (const { index } of code.matchAll(/\b(?:new CarillonError|restated|badRequest)\(/g)) {
      if (/; try: |[;,.] nothing was /i.test(text.slice(index, code.indexOf(";", index)))) {
        complain(
          lineAt(text, index),
          "Cannot put an outcome or a command into a whole message: use errorFrom",
        );
      }
    }
  });
}

function isChecked({ path }: Source): boolean {
  return /^(core|services|edge)\//.test(path) && !path.includes("/legacy/") && path !== "core/reasons.ts";
}

/** Oracles and the simulated operator judge by facts: see tests/world/check/facts.ts. */
function isSimulator({ path }: Pick<Source, "path">): boolean {
  return /^tests\/(world|sim|regions)\//.test(path) && !path.endsWith(".test.ts");
}
