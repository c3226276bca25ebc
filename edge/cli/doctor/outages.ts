/** The causes of an outage, which `doctor` shows before their symptoms. */
import { abandonCommand } from "../../cluster/recovery/abandon.ts";
import {
  diagnose,
  type Diagnosis,
  firstSteps,
  listOf,
  lossTable,
  outagesOf,
} from "../../cluster/recovery/diagnosis.ts";
import { type Evidence, planOf } from "../../cluster/recovery/evidence.ts";
import { regionOfGroup } from "../../cluster/regions/owner.ts";
import { shellWord } from "../../util/escape.ts";
import { type Finding, wrong } from "./findings.ts";

/** The subjects whose errors make nodes unready or unreachable, the most fundamental first. */
const causes: readonly string[] = [
  "cluster",
  "release",
  "outage",
  "restore",
  "disk",
  "memory",
  "tls",
  "state",
  "issuer",
];

/** The other findings keep their order. */
export function causesFirst(findings: readonly Finding[]): Finding[] {
  const first = causes.flatMap((cause) =>
    findings.filter(({ level, what }) => level === "wrong" && what.split(" ")[0] === cause)
  );
  return [...first, ...findings.filter((finding) => !first.includes(finding))];
}

/** For a terminal, where a finding for each broken link would scroll an outage or a stopped node out of sight. */
export function withLinksFolded(findings: readonly Finding[]): readonly Finding[] {
  const links = findings.filter(({ what }) => what.startsWith("link "));
  const has = (cause: string): boolean =>
    findings.some(({ level, what }) => level === "wrong" && what.split(" ")[0] === cause);
  if (links.length <= (has("outage") ? 1 : has("node") ? 3 : Infinity)) return findings;
  const summary = wrong("links", `${links.length} have no connection`, "--json lists them");
  return findings.flatMap((one) => one === links[0] ? summary : links.includes(one) ? [] : one);
}

/** One finding for each cause. `urlFlag` is appended to commands, so that they reach the same cluster. */
export function outageFindings(evidence: Evidence, urlFlag: string): Finding[] {
  const { kind, text, groups } = diagnose(evidence);
  // A node that is refused for its release seems lost, and has a finding of its own.
  if (kind === "other-release") return [];
  if (kind === "contested-recovery") {
    if (groups.length > 0) {
      return [wrong("outage", text, `keep clients away from one side; see ${lossTable}`)];
    }
    return [
      wrong(
        "outage",
        text,
        `to keep their writes, and set the survivor's aside: ${abandonCommand}${urlFlag}`,
      ),
    ];
  }
  const first = kind === "no-data" || kind === "removed-node"
    ? [wrong("outage", text, `${firstSteps[kind]}; see ${lossTable}`)]
    : [];
  if (kind === "removed-node") return first;
  // Empty nodes explain what looks like a partition, but not the loss of others.
  const outages = outagesOf(evidence).filter((outage) => kind !== "no-data" || outage.kind !== "partition");
  return first.concat(outages.map((outage) => {
    const { text, groups } = outage;
    const effect = groups.join() === evidence.config.configurationGroup?.name
      ? "the configuration, credentials and the list of logs cannot be changed"
      : `requests for ${groups.length === 1 ? "group" : "groups"} ${listOf(groups)} fail`;
    return wrong("outage", `${text}, so ${effect}`, remedyFor(outage, evidence, urlFlag));
  }));
}

function remedyFor({ kind, nodes, groups }: Diagnosis, evidence: Evidence, urlFlag: string): string {
  const { config, missing: { emptied } } = evidence;
  if (kind === "partition") {
    const http = config.nodes.find(({ name }) => name === nodes[0])?.http;
    return "do not recover or restore; check the network, the firewall and the node keys: carillon links" +
      (http ? ` --url ${shellWord(http)}` : "");
  }
  const first = nodes.every((name) => emptied?.nodes.includes(name))
    ? "put the data directories back, which loses nothing"
    : "start or reconnect the machines, which loses nothing";
  const lost = planOf(evidence)?.uncopied.findLast(({ name }) => groups.includes(name));
  const region = lost && regionOfGroup(config, lost.name);
  const command = region ? `rollout restore --region ${shellWord(region.name)}` : `recover${urlFlag}`;
  return `${first}; only if the disks are permanently lost: carillon ${command}`;
}

/** The command for an expired certificate. */
export function renewal(node: string): { readonly next: string; readonly note: string } {
  return { next: "carillon rollout renew", note: `without a deployment directory: carillon cert ${node}` };
}
