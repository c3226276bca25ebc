/** The arguments of the calls that change a region or global data. */
import {
  commaList,
  either,
  flag,
  integer,
  list,
  nonEmpty,
  object,
  one,
  optional,
  rule,
  type Static,
  wellFormed,
  withKeywords,
} from "../../util/schema.ts";
import { expected, isValid, shardsMax, sparesMax } from "./sharding.ts";

export type RegionUpdate = Static<typeof RegionUpdate>;
export const RegionUpdate = object({
  survive: optional(
    one("node", "region"),
    "The failure after which the region's group still accepts writes.",
    "node",
  ),
  replicas: optional(
    // Over HTTP, a list of one of these words would be taken for the word.
    rule(
      "home, all or a list of one or more regions",
      either(one("home", "all"), commaList),
      (value) => typeof value === "string" || !["home", "all"].includes(value.join()),
    ),
    "Where its data is stored besides the acceptors: `home`, `all`, or a list of regions.",
    "home",
  ),
  localReads: optional(
    one("none", "home", "all"),
    "Where linearizable reads are local, through read leases. `all` also sets `replicas` to `all`.",
    "none",
  ),
  shards: optional(
    rule(expected.shards, either(one("auto", "off"), integer(1, shardsMax, expected.shards))),
    "The number of its groups, each on three nodes. `auto` is one for every three nodes, and `off` one group on all.",
    "off",
  ),
  spares: optional(integer(0, sparesMax), "The nodes that `auto` holds back.", "0"),
  together: optional(
    rule(expected.together, list(wellFormed), isValid.together),
    "Prefixes whose keys and logs stay in one shard; `*` stands for one segment. It replaces the list, and may be empty.",
    "",
  ),
  replaceAfter: optional(
    rule(expected.replaceAfter, wellFormed, isValid.replaceAfter),
    "How long a node may be silent until others take its roles: a duration such as `10m`, `never` or `default`.",
    "default",
  ),
  // Unlike that of other flags, its `false` differs from its absence.
  balance: optional(
    withKeywords(flag, { enum: [true, false] }),
    "Whether keys move between its shards automatically.",
  ),
}, "Omitted fields keep their values.");

export type NewRegion = Static<typeof NewRegion>;
export const NewRegion = object({
  ...RegionUpdate.entries,
  prefix: optional(
    nonEmpty,
    "The keys with this prefix move to the region. Default: its name and a slash.",
    "eu/",
  ),
  group: optional(
    nonEmpty,
    "An existing group that the region takes over, with its keys and logs, instead of getting a new one.",
    "main",
  ),
}, "The defaults are `node`, `home` and `none`.");

export type RegionRemoval = Static<typeof RegionRemoval>;
export const RegionRemoval = object({
  to: optional(nonEmpty, "The region or group to which its keys and logs move.", "eu"),
  keepGroup: optional(
    flag,
    "Removes only the policy. The group keeps its keys and roles, which can then be changed.",
  ),
}, "A region that has keys or logs needs one of these.");

export type NewGlobal = Static<typeof NewGlobal>;
export const NewGlobal = object({
  group: optional(
    nonEmpty,
    "An existing group that becomes the one for global data, with its keys and logs. Default: `global`, which is added if it is missing.",
    "main",
  ),
});

export type GlobalRemoval = Static<typeof GlobalRemoval>;
export const GlobalRemoval = object({
  all: optional(flag, "Allows leaving out the prefix, to move all global keys and logs."),
  to: optional(
    nonEmpty,
    "The region or group to which the keys and logs move. Default: the one that has the keys around them.",
    "eu",
  ),
  keepGroup: RegionRemoval.entries.keepGroup,
});
