/** Finds the `CARILLON_…` variables that are empty or mistyped, and so would not have their effect. */
import { suggest } from "../util/suggest.ts";
import { refuse } from "./read.ts";
import { clientVariables, type SettingKey, settings, variableOf } from "./settings.ts";
import type { ConfigSources } from "./sources.ts";
import type { Values } from "./values.ts";

/** Without one of these, a node has less protection, or other data. */
export const protectiveSettings: readonly SettingKey[] = [
  "node.data",
  "listen.token",
  "tls.cert",
  "tls.etcdClientCa",
  "backup.to",
  "backup.regions",
  "backup.recipients",
];

/** Kubernetes sets these for each service whose name begins with `carillon`. */
const ofKubernetes = /_(SERVICE_(HOST|PORT)|PORT_\d+_)|_PORT=(tcp|udp|sctp):\/\//;

/** Throws `config` for a likely mistake. Returns warnings about the rest, which may belong to other programs or releases. */
export function checkVariables(environment: ConfigSources["environment"], values: Values): string[] {
  for (const key of protectiveSettings) {
    if (environment[variableOf(key)] !== "" || values.isGiven(key)) continue;
    refuse(
      `the variable ${variableOf(key)}: it is empty; give it a value, or unset it to run without ${key}`,
    );
  }
  const written = settings.map(({ key }) => String(values.written(key) ?? ""));
  return Object.entries(environment).flatMap(([name, value = ""]) => {
    const meant = meantVariable(name, value);
    if (meant === name || clientVariables.includes(name) || ofKubernetes.test(`${name}=${value}`)) return [];
    if (meant === null && !name.startsWith("CARILLON_")) return [];
    // A script may pass its own variable on, as in `--node.data $CARILLON_DATA`.
    const own = written[settings.findIndex(({ key }) => variableOf(key) === meant)] ?? "";
    const isPassedOn = value !== "" && (`:${own}`.endsWith(`:${value}`) || own.startsWith(`${value}/`));
    if (isPassedOn || written.some((text) => text.split(",").includes(`env:${name}`))) return [];
    if (meant === null) return [`the variable ${name} is unknown and ignored`];
    return refuse(`the variable ${name}: there is no such setting; rename it to ${meant}, or unset it`);
  });
}

/** The variable of a node that this one is or resembles, also without its section, as `CARILLON_DATA_DIR` does. */
export function meantVariable(name: string, value: string): string | null {
  const [, rest] = /^car+il+i?on_(.+)/i.exec(name) ?? [];
  if (rest === undefined || clientVariables.includes(name) || ofKubernetes.test(`${name}=${value}`)) {
    return null;
  }
  const candidates = new Map([
    ...settings.toReversed().flatMap(({ key }) =>
      [key, key.split(".")[1]!].map((one) => [plain(one), key] as const)
    ),
    ...Object.entries({
      config: "config",
      invitation: "invitation",
      port: "listen.http",
      listen: "listen.http",
      roottoken: "listen.token",
      authtoken: "listen.token",
      durability: "durability.ack",
      backup: "backup.to",
    }),
  ]);
  const [key] = [rest, rest.replace(/_?(DIR|DIRECTORY|PATH|FILE)$/i, "")]
    .flatMap((text) => candidates.get(suggest(plain(text), candidates.keys()) ?? "") ?? []);
  return key === undefined ? null : variableOf(key);
}

function plain(text: string): string {
  return text.toLowerCase().replace(/[._]/g, "");
}
