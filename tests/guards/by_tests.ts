/** Tries a mutant with the tests that hit its guard. */
import { basename } from "node:path";
import { type Copy, limitMsOf } from "./copy.ts";
import { idOf, type Mutant } from "./guard.ts";
import { runTests, type Selection, type Test } from "./test_run.ts";

export interface Trial {
  /** What fails with the mutation and passes without it. */
  readonly detectedBy: string | null;
  /** The tests or seeds that the mutation can affect, and how many of them ran with it. */
  readonly hitting: number;
  readonly tried: number;
}

/** Tests share a process, because loading the product costs more than most of them. Later batches are larger. */
const firstBatchMs = 500;

/** Starts no more tests when their CPU time in the baseline adds up to `budgetMs`. */
export async function tryTests(
  copy: Copy,
  mutant: Mutant,
  baseline: readonly Test[],
  budgetMs: number,
): Promise<Trial> {
  const waiting = hitting(copy, mutant, baseline);
  const total = waiting.length;
  let detectedBy: string | null = null;
  for (let spentMs = 0; detectedBy === null && waiting.length > 0 && spentMs < budgetMs;) {
    const batch: Test[] = [];
    const endMs = Math.min(budgetMs, firstBatchMs + 5 * spentMs);
    do {
      spentMs += waiting[0]!.cpuMs;
      batch.push(waiting.shift()!);
    } while (waiting.length > 0 && spentMs + waiting[0]!.cpuMs <= endMs);
    detectedBy = await tryBatch(copy, mutant, batch);
  }
  return { detectedBy, hitting: total, tried: total - waiting.length };
}

/** The cheapest first. A test of the guard's own file is likelier to notice, so it may cost ten times as much. */
function hitting(copy: Copy, { guard, mutation }: Mutant, baseline: readonly Test[]): Test[] {
  const isOwn = (file: string): boolean =>
    file.includes(basename(guard.path, ".ts")) || copy.read(file).includes(guard.path);
  return baseline.filter(({ hits }) => hits[mutation].includes(idOf(guard)))
    .map((test) => ({ test, rank: test.cpuMs * (isOwn(test.file) ? 1 : 10) }))
    .sort((a, b) => a.rank - b.rank).map(({ test }) => test);
}

async function tryBatch(copy: Copy, mutant: Mutant, batch: readonly Test[]): Promise<string | null> {
  if (batch.length === 0) return null;
  const { end, files, failed: [failed] } = await runTests(copy, selectionOf(batch), mutant);
  if (end === "passed") return null;
  const file = files.at(-1) ?? batch[0]!.file;
  const endOf = async (tests: readonly Test[], applied: Mutant | null): Promise<string> =>
    (await runTests(copy, selectionOf(tests), applied)).end;
  if (end === "killed" && await isEndless(copy, mutant, selectionOf(batch))) {
    return `${file}, which does not end`;
  }
  const ofFile = batch.filter((test) => test.file === file);
  const named = ofFile.filter(({ name }) => name === failed?.name);
  const suspects = named.length > 0 ? named : ofFile;
  // A test may also fail by chance, or because it needs one that was left out.
  if (
    end === "failed" && await endOf(suspects, null) === "passed" && await endOf(suspects, mutant) === "failed"
  ) {
    return named.length > 0 ? `${file} "${failed!.name}"` : file;
  }
  return suspects.length === 0
    ? null
    : tryBatch(copy, mutant, batch.filter((test) => !suspects.includes(test)));
}

/** Whether the mutation is why these tests were killed. They may also just be slower than in the baseline, whose process was warm. */
async function isEndless(copy: Copy, mutant: Mutant, selection: Selection): Promise<boolean> {
  const beganMs = copy.cpuMs;
  if ((await runTests(copy, selection, null)).end !== "passed") return false;
  const expectedMs = copy.cpuMs - beganMs;
  return 2 * expectedMs < limitMsOf(selection.expectedMs) ||
    (await runTests(copy, { ...selection, expectedMs }, mutant)).end === "killed";
}

function selectionOf(tests: readonly Test[]): Selection {
  return {
    files: [...new Set(tests.map(({ file }) => file))],
    names: tests.map(({ name }) => name),
    expectedMs: tests.reduce((sum, { cpuMs }) => sum + cpuMs, 0),
  };
}
