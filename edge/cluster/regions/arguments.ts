/** The arguments of the calls that change a region or global data. */
import {
  commaList,
  either,
  flag,
  nonEmpty,
  object,
  one,
  optional,
  rule,
  type Static,
} from "../../util/schema.ts";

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
