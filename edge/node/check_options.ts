/** Checks the arguments with which `open` starts an embedded node. */
import type { TopologyInput } from "../../core/topology.ts";
import type { Known, Rule } from "../../services/operations/options.ts";
import type { ClusterInput, GlobalInput, RegionInput } from "../cluster/regions/input.ts";
import { type Address, read, refuse } from "../config/read.ts";
import { checkExposure, type Spelling } from "../config/safety.ts";
import { mtuBytes, settingsByKey } from "../config/settings.ts";
import { checkedTokens, rootTokens } from "../config/tokens.ts";
import { checkHosts } from "../config/unused.ts";
import { defaultCheckpointLimits } from "../storage/checkpoints/limits.ts";
import { checkOptions, nested } from "../util/check_options.ts";
import type { NodeOptions } from "./options.ts";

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
  data: (value, call, { durability }: NodeOptions) =>
    value instanceof URL || /^https?:\/\//.test(String(value))
      ? `${call} got a URL as data. Pass the path of a directory as text, or call open(url) to connect to a running node`
      : durability === "memory" || typeof value === "string" && value.trim() !== ""
      ? null
      : `${call} got data: ${
        shown(value)
      }; is an environment variable unset? Pass the path of a directory, ` +
        'or durability: "memory" for a node that loses its data when it closes',
  durability: (value, call, options: NodeOptions) =>
    options.data ? null : given("durability", "for a node in memory, or add data")(value, call, options),
  topology: given("topology", "for a standalone node", nested<ClusterInput>("topology", topology)),
  self: true,
  clusterId: true,
  zone: true,
  host: true,
  http: nested<Address>("http", address),
  hosts: true,
  origins: true,
  denoKv: true,
  tls: given(
    "tls",
    "to serve without TLS",
    nested<NonNullable<NodeOptions["tls"]>>("tls", {
      cert: true,
      key: true,
      ca: true,
      etcdClientCa: given("etcdClientCa", "to require no client certificate"),
    }),
  ),
  etcd: nested<Address>("etcd", address),
  link: nested<Address>("link", address),
  keys: true,
  keyFile: true,
  privateKey: true,
  joinToken: true,
  joinFile: true,
  links: nested<NonNullable<NodeOptions["links"]>>("links", { driver: true, mtuBytesMax: true, trace: true }),
  token: given("token", "to accept every request"),
  insecure: true,
  plaintext: true,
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
    recipients: given("recipients", "for unencrypted backups in a directory"),
    endpoint: true,
    s3Region: true,
    ca: true,
    credentials: true,
  }),
  onEvent: true,
  onNotice: true,
  onCrash: true,
};

const spelling: Spelling = {
  http: "the option http",
  etcd: "the option etcd",
  token: "the option token",
  tls: "the option tls",
  insecure: "insecure: true",
  plaintext: "pass plaintext: true",
};

/** Throws `config`, or returns the options, normalized. `args`: all arguments of `open`, whose first is no URL. */
export function checkedOptions(args: readonly unknown[]): NodeOptions {
  const [first, second] = args.length === 0 ? [{}] : args;
  if (first === undefined || first === null) {
    refuse(
      `open(${first}): is an environment variable unset? Pass a URL to connect, { data } to start a node, ` +
        "or no argument for a node that loses its data when it closes",
    );
  }
  checkOptions("open", first, known);
  if (second !== undefined) {
    refuse("the second argument of open: it is only for a URL; put a node's options into the first");
  }
  // Options are copied, which would lose those that a class or a prototype provides.
  const options: NodeOptions = Object.fromEntries(
    Object.keys(known).filter((name) => name in (first as object)).map((
      name,
    ) => [name, Reflect.get(first, name)]),
  );
  checkValues(options);
  const { token, hosts } = options;
  const normalized = {
    ...options,
    ...token !== undefined && { token: rootTokens(token, "the option token") },
    ...hosts && { hosts: [hosts].flat() },
  };
  checkPorts(normalized);
  checkHosts(normalized.hosts?.map(String) ?? [], "the option hosts");
  checkUsed(normalized);
  return normalized;
}

/** The checks of `carillon start`. Throws `config`. */
export function checkPorts(options: NodeOptions): void {
  checkExposure({ ...options, credentials: checkedTokens(options.credentials ?? []) }, spelling);
}

/** Refuses the values that a configuration file could not have either. */
function checkValues(options: NodeOptions): void {
  const { durability, links } = options;
  read(settingsByKey["durability.ack"].schema, durability ?? "sync", "the option durability");
  read(settingsByKey["link.driver"].schema, links?.driver ?? "auto", "the option links.driver");
  if (links?.mtuBytesMax) read(mtuBytes, links.mtuBytesMax, "the option links.mtuBytesMax");
  for (const name of ["denoKv", "insecure", "plaintext"] as const) {
    if (typeof (options[name] ?? true) === "boolean") continue;
    refuse(`the option ${name}: it must be true or false, not ${JSON.stringify(options[name])}`);
  }
  for (const name of ["http", "link", "etcd"] as const) {
    const value = options[name] ?? false;
    if (value === false || typeof value.host === "string") continue;
    refuse(`the option ${name}: it needs a host and a port, such as { host: "127.0.0.1", port: 4100 }`);
  }
}

function checkUsed(options: NodeOptions): void {
  const { http, etcd, tls, hosts } = options;
  const rules: readonly (readonly [applies: unknown, name: string, when: string])[] = [
    [tls?.cert && !http && !etcd, "tls.cert", "without http or etcd"],
    [tls?.etcdClientCa && !etcd, "tls.etcdClientCa", "without etcd"],
    [hosts?.length && !http, "hosts", "without http, since a mounted API has its own hosts"],
    [options.privateKey && options.keyFile, "keyFile", "with privateKey"],
    [options.joinToken && options.joinFile, "joinFile", "with joinToken"],
    [options.clusterId && !options.data && !options.durability, "clusterId", "without data"],
  ];
  for (const [applies, name, when] of rules) {
    if (applies) refuse(`the option ${name}: it has no effect ${when}; change that, or leave it out`);
  }
}

/** For an option that a failed lookup must not remove. `purpose` says when to leave it out. */
function given(name: string, purpose: string, rule?: Rule): Rule {
  return (value, call, options) =>
    value === undefined || value === null || value === ""
      ? `${call} got ${name}: ${
        shown(value)
      }; is an environment variable unset? Leave the option out ${purpose}`
      : rule?.(value, call, options) ?? null;
}

function shown(value: unknown): string {
  return typeof value === "string" ? JSON.stringify(value) : String(value);
}
