/** Checks the arguments with which `open` starts an embedded node: refuses invalid values, and warns about likely mistakes. */
import type { TopologyInput } from "../../core/topology.ts";
import { durationWarnings } from "../../services/call/arguments/duration.ts";
import { defined, type Known } from "../../services/operations/options.ts";
import type { ClusterInput, GlobalInput, RegionInput } from "../cluster/regions/input.ts";
import { type Address, read, refuse } from "../config/read.ts";
import { mtuBytes, settingsByKey } from "../config/settings.ts";
import { rootTokens } from "../config/tokens.ts";
import { unusedHosts, unusedOrigins } from "../config/unused.ts";
import { defaultCheckpointLimits } from "../storage/checkpoints/limits.ts";
import { checkOptions, nested, warnOnce } from "../util/warnings.ts";
import type { NodeOptions } from "./options.ts";

const inMemory = "starts a private in-memory node, whose data is lost when the process ends";

type Group = NonNullable<TopologyInput["groups"]>[number];

const keys = nested<NonNullable<Group["keys"]>[number]>("keys", { from: true, to: true });
const topology: Known<ClusterInput> = {
  cluster: true,
  merge: true,
  turn: true,
  skipRate: true,
  skipIntervalMs: true,
  restoredFrom: true,
  nodes: nested<ClusterInput["nodes"][number]>("nodes", {
    name: true,
    id: true,
    region: true,
    zone: true,
    host: true,
    link: true,
    http: true,
  }),
  groups: nested<Group>("groups", {
    name: true,
    id: true,
    acceptors: true,
    learners: true,
    proposers: true,
    ring: true,
    q1: true,
    q2: true,
    shape: true,
    leadMs: true,
    spans: true,
    keys,
  }),
  regions: nested<RegionInput>("regions", {
    name: true,
    survive: true,
    replicas: true,
    localReads: true,
    shards: true,
    spares: true,
    together: true,
    replaceAfter: true,
    balance: true,
    prefixes: true,
    keys,
    group: true,
    id: true,
  }),
  global: nested<GlobalInput>("global", { prefixes: true, keys, group: true, id: true }),
};
const address: Known<Address> = { host: true, port: true };
const checkpoints = Object.fromEntries(
  Object.keys(defaultCheckpointLimits).map((name) => [name, true as const]),
);

const known: Known<NodeOptions> = {
  data: true,
  durability: true,
  topology: nested<ClusterInput>("topology", topology),
  self: true,
  clusterId: true,
  zone: true,
  host: true,
  http: nested<Address>("http", address),
  hosts: true,
  origins: true,
  denoKv: true,
  tls: nested<NonNullable<NodeOptions["tls"]>>("tls", {
    cert: true,
    key: true,
    ca: true,
    etcdClientCa: true,
  }),
  etcd: nested<Address>("etcd", address),
  link: nested<Address>("link", address),
  keys: true,
  keyFile: true,
  privateKey: true,
  joinToken: true,
  joinFile: true,
  links: nested<NonNullable<NodeOptions["links"]>>("links", { driver: true, mtuBytesMax: true, trace: true }),
  token: true,
  credentials: true,
  delays: true,
  readyWithinMs: true,
  memoryMb: true,
  watches: true,
  slowRequestMs: true,
  checkpoints: nested<typeof checkpoints>("checkpoints", checkpoints),
  store: nested<NonNullable<NodeOptions["store"]>>("store", {
    valueKb: true,
    historyMb: true,
    history: true,
  }),
  backup: nested<NonNullable<NodeOptions["backup"]>>("backup", {
    to: true,
    regions: true,
    every: true,
    keep: true,
    keepDays: true,
    recipients: true,
    endpoint: true,
    s3Region: true,
    ca: true,
    credentials: true,
  }),
  onEvent: true,
  onNotice: true,
  onCrash: true,
};

const unlessInMemory: Known<NodeOptions> = {
  ...known,
  data: defined(`data: undefined, so it ${inMemory}; is an environment variable unset?`),
};

/** `given`: all arguments of `open`, whose first is not a URL string. */
export function checkNodeOptions(given: readonly unknown[]): void {
  if (given.length === 0) return;
  const [options, second] = given;
  if (options === undefined) {
    return warnOnce(
      `open(undefined) ${inMemory}; is an environment variable unset? Pass a URL to connect, or call open() if this ` +
        "is intended",
    );
  }
  if (options instanceof URL) {
    return warnOnce(`open with a URL object ${inMemory}; to connect, pass a string: open(url.href)`);
  }
  checkOptions(
    "open",
    options,
    (options as NodeOptions | null)?.durability === "memory" ? known : unlessInMemory,
  );
  for (const warning of unusedOptions(options ?? {})) warnOnce(`open: ${warning}`);
  if (second !== undefined) warnOnce("open ignores its second argument unless the first is a URL");
}

const meansToken = /^(tokens|(access|auth|root|admin)_?tokens?)$/i;

/** Throws `config` for values that a configuration file could not have either. Returns the options, normalized. */
export function checkedValues(given: NodeOptions): NodeOptions {
  const { durability, links, denoKv, token, hosts } = given;
  read(settingsByKey["durability.ack"].schema, durability ?? "sync", "the option durability");
  read(settingsByKey["link.driver"].schema, links?.driver ?? "auto", "the option links.driver");
  if (links?.mtuBytesMax) read(mtuBytes, links.mtuBytesMax, "the option links.mtuBytesMax");
  if (typeof (denoKv ?? true) !== "boolean") {
    refuse(`the option denoKv: it must be true or false, not ${JSON.stringify(denoKv)}`);
  }
  const misnamed = Object.entries(given).find(([name, value]) => value && meansToken.test(name));
  if (misnamed !== undefined && token === undefined && (given.http || given.etcd)) {
    refuse(
      `the option ${misnamed[0]}: it does not exist, so the node would accept every request; name it token`,
    );
  }
  return {
    ...given,
    ...token !== undefined && { token: rootTokens(token, "the option token") },
    ...hosts && { hosts: [hosts].flat() },
  };
}

function unusedOptions(options: NodeOptions): string[] {
  const { http, etcd, tls, hosts, origins, token } = options;
  const rules: readonly (readonly [applies: unknown, warning: string])[] = [
    [
      (http || etcd) && "token" in options && token === undefined,
      "token is undefined, so every request is accepted; is an environment variable unset?",
    ],
    [tls?.cert && !http && !etcd, "tls.cert has no effect without http or etcd"],
    [tls?.etcdClientCa && !etcd, "tls.etcdClientCa has no effect without etcd"],
    [hosts?.length && !http, "hosts has no effect without http: node.fetch serves any host name"],
    [options.privateKey && options.keyFile, "keyFile has no effect with privateKey"],
    [options.joinToken && options.joinFile, "joinFile has no effect with joinToken"],
  ];
  return [
    ...rules.flatMap(([applies, warning]) => applies ? [warning] : []),
    ...unusedHosts([hosts ?? []].flat().map(String), "hosts"),
    ...unusedOrigins([origins ?? []].flat().map(String), "origins"),
    ...durationWarnings(options.store?.history, "store.history"),
    ...durationWarnings(options.backup?.every, "backup.every"),
  ];
}
