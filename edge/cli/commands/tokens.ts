/** Commands for credentials and the audit trail. */
import type { Command, Flag } from "../command.ts";

const insist: Flag = { name: "insist", help: "accept grants and claims that look like a mistake" };

/** What a credential allows. */
export const termFlags: readonly Flag[] = [
  { name: "read-only", help: "read all keys and logs, listen to all groups, and observe the cluster" },
  {
    name: "keys",
    value: "KEYS=RIGHTS",
    many: true,
    help: "a key or PREFIX*, with any of read, write, history, place, purge, erase",
  },
  {
    name: "logs",
    value: "LOGS=RIGHTS",
    many: true,
    help: "a log or PREFIX*, with any of read, append, consume, manage",
  },
  {
    name: "groups",
    value: "GROUPS=RIGHTS",
    many: true,
    help: "a group or PREFIX*, with any of send, listen",
  },
  { name: "cluster", value: "observe|admin", help: "observe: status, events and metrics; admin: everything" },
  { name: "valid", value: "TIME", help: "expire after this time, such as 90d (default: never)" },
  { name: "rate", value: "N", help: "requests per second at each node (default: no limit)" },
  { name: "streams", value: "N", help: "open streams and long polls at each node (default: no limit)" },
  insist,
];

const dryRun: Flag = { name: "dry-run", help: "show the result without changing anything" };
const local: Flag = {
  name: "local",
  help: "read the node's own replica, which needs no quorum and may be stale",
};
const name = { name: "NAME", help: "name of the credential" };

export const tokenCommands: readonly Command[] = [
  {
    words: ["token", "create"],
    summary: "create a token with limited rights, and print it once",
    operands: [name],
    flags: [...termFlags, dryRun],
    client: true,
    examples: [
      "token create board --read-only",
      "token create shop --keys 'shop/*=write' --logs orders=append,read --valid 90d",
      "token create prometheus --cluster observe --rate 10",
    ],
    notes: ["The nodes need a root token (listen.token). They store only the hash of the new token."],
    run: async (call) => (await import("../access/tokens.ts")).create(call),
  },
  {
    words: ["token", "ls"],
    summary: "list the credentials and their grants",
    flags: [local],
    client: true,
    examples: ["token ls"],
    run: async (call) => (await import("../access/tokens.ts")).list(call),
  },
  {
    words: ["token", "show"],
    summary: "show the grants, expiry and limits of a credential",
    operands: [{ ...name, help: "name of the credential (default: the caller's own)", optional: true }],
    client: true,
    examples: ["token show shop", "token show  # needs no right"],
    run: async (call) => (await import("../access/tokens.ts")).show(call),
  },
  {
    words: ["token", "revoke"],
    summary: "revoke a credential and end its streams",
    operands: [name],
    flags: [
      { name: "subject", value: "SUB", help: "for an issuer: only this subject's current JWTs" },
      dryRun,
    ],
    client: true,
    examples: ["token revoke shop", "token revoke web --subject ada"],
    notes: ["A node that is cut off accepts the credential until it has caught up."],
    run: async (call) => (await import("../access/tokens.ts")).revoke(call),
  },
  {
    words: ["token", "export"],
    summary: "print the stored credentials with the hashes of their tokens, for token import",
    flags: [local],
    client: true,
    examples: ["token export > credentials.json"],
    run: async (call) => (await import("../access/transfer.ts")).exportCredentials(call),
  },
  {
    words: ["token", "import"],
    summary: "store exported credentials, so that their tokens work in this cluster",
    operands: [{ name: "FILE", help: "the output of token export, or - for standard input" }],
    flags: [
      {
        name: "existing",
        value: "keep|replace",
        help: "how to handle a name that belongs to a different credential",
      },
      insist,
      dryRun,
    ],
    client: true,
    examples: [
      "token import credentials.json",
      "token import edited.json --existing replace  # changes grants",
    ],
    notes: ["A credential that was revoked after the export becomes valid again."],
    run: async (call) => (await import("../access/transfer.ts")).importCredentials(call),
  },
  {
    words: ["audit"],
    summary: "show who changed the cluster or its credentials, and who made backups",
    flags: [{ name: "limit", value: "N", help: "show the newest N records (default: 100)" }, local],
    client: true,
    examples: ["audit", "audit --limit 10000 --ndjson > audit.ndjson"],
    run: async (call) => (await import("../access/audit.ts")).audit(call),
  },
];
