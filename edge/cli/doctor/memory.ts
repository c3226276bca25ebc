/** Findings about the nodes' memory budgets. */
import type { MemoryStatus } from "../../../services/api/status.ts";
import { stateTexts } from "../../../services/call/memory/key_space.ts";
import { fullestKind, kindsText } from "../../health/memory_text.ts";
import { bytesText } from "../../util/units.ts";
import { type Finding, fine, type Report, warning, wrong } from "./findings.ts";

/** State above this fraction of its limit needs attention. */
export const nearlyFull = 0.8;

export function memoryFindings(reports: readonly Pick<Report, "name" | "memory">[]): Finding[] {
  const known = reports.flatMap(({ name, memory }) => memory === undefined ? [] : [{ name, ...memory }]);
  const problems = known.flatMap((one) => {
    const { name, refusesKeys, keyBytes, keyBytesMax, isUnderPressure } = one;
    const findings: Finding[] = [];
    const remedy = `${stateTexts[fullestKind(one)].remedy}, or ${raise(one)}`;
    if (refusesKeys) findings.push(wrong("memory", `${name} refuses new keys: ${keys(one)}`, remedy));
    else if (keyBytes > nearlyFull * keyBytesMax) {
      findings.push(warning("memory", `${name} will soon refuse new keys: ${keys(one)}`, remedy));
    }
    if (isUnderPressure) {
      findings.push(warning("memory", `${name} admits fewer requests: it uses ${use(one)}`, raise(one)));
    }
    return findings;
  });
  if (problems.length > 0 || known.length === 0) return problems;
  const fullest = known.reduce((a, b) =>
    b.residentBytes / b.budgetBytes > a.residentBytes / a.budgetBytes ? b : a
  );
  const most = known.length > 1 ? ", the highest share of any node" : "";
  return [fine("memory", `${fullest.name} uses ${use(fullest)}${most}; ${keys(fullest)}`)];
}

function use({ residentBytes, budgetBytes }: MemoryStatus): string {
  return `${bytesText(residentBytes)} of ${bytesText(budgetBytes)}`;
}

function keys({ keyBytes, keyBytesMax, stateBytes }: MemoryStatus): string {
  const share = `${bytesText(keyBytes)} of ${bytesText(keyBytesMax)}`;
  const kinds = stateBytes === undefined ? "" : kindsText(stateBytes);
  return kinds === "" ? `its keys take ${share}` : `its keys, logs and queues take ${share} (${kinds})`;
}

function raise({ name, source }: MemoryStatus & { readonly name: string }): string {
  const what = { setting: "node.memoryMb", container: "the container's memory limit", machine: "the memory" };
  return `raise ${what[source]} of ${name} and restart it`;
}
