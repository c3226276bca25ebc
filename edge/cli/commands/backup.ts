/** The commands that copy a whole store: backups, and the import of an etcd. */
import type { Command, Flag } from "../command.ts";

export const existing: Flag = {
  name: "existing",
  value: "keep|replace",
  help: "how to handle existing keys",
};

const file = { name: "FILE", help: "the backup, or - for standard input" };

export const backupCommands: readonly Command[] = [
  {
    words: ["backup", "save"],
    summary: "save a point-in-time snapshot of all keys and logs to a file",
    operands: [{ name: "FILE", help: "the file to write, or - for standard output" }],
    flags: [{ name: "partial", help: "if groups are unavailable, save the others and list what is missing" }],
    client: true,
    examples: ["backup save monday.carillon", "backup save - | gzip > monday.carillon.gz"],
    notes: [
      "A backup does not block writes. An existing file is replaced only after the new one is complete.",
    ],
    run: async (call) => (await import("../backup/save.ts")).save(call),
  },
  {
    words: ["backup", "inspect"],
    summary: "verify a backup and show its contents",
    operands: [file],
    examples: ["backup inspect monday.carillon", "backup inspect monday.carillon --json | jq .logs"],
    run: async (call) => (await import("../backup/save.ts")).inspect(call),
  },
  {
    words: ["backup", "restore"],
    summary: "restore a backup into a running cluster, which may have different groups and nodes",
    operands: [{ name: "FILE", help: "the backup or all its parts, or - for standard input", many: true }],
    flags: [
      {
        ...existing,
        help: "how to handle existing keys (required if the cluster has data)",
      },
      { name: "partial", help: "accept a backup that lacks some groups" },
      {
        name: "group",
        value: "GROUP",
        help: "restore only the keys that this group owns, and the logs that it had",
      },
    ],
    client: true,
    examples: [
      "backup restore monday.carillon",
      "backup restore monday.carillon --existing keep  # resumes an interrupted restore",
    ],
    run: async (call) => (await import("../backup/restore.ts")).restore(call),
  },
  {
    words: ["etcd", "import"],
    summary: "copy the keys and leases of a running etcd into the cluster, and verify the copy",
    operands: [{ name: "ENDPOINT", help: "a client URL of etcd, or host:port" }],
    flags: [
      { name: "etcd-ca", value: "FILE", help: "the CA of etcd's certificate (default: $ETCDCTL_CACERT)" },
      { name: "etcd-cert", value: "FILE", help: "a client certificate for etcd (default: $ETCDCTL_CERT)" },
      { name: "etcd-key", value: "FILE", help: "its private key (default: $ETCDCTL_KEY)" },
      {
        name: "etcd-user",
        value: "NAME:PASSWORD",
        help: "a user of etcd who may read all keys (default: $ETCDCTL_USER, with $ETCDCTL_PASSWORD)",
      },
      { name: "replace", help: "first delete everything that the cluster has below etcd/" },
    ],
    client: true,
    examples: [
      "etcd import old-etcd:2379",
      "etcd import https://old-etcd:2379 --etcd-ca ca.crt --etcd-cert client.crt --etcd-key client.key",
    ],
    notes: ["The copy is a snapshot, so stop etcd's clients first. etcd itself is not changed."],
    run: async (call) => (await import("../backup/etcd.ts")).importFromEtcd(call),
  },
];
