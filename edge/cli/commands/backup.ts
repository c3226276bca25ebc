/** The commands that copy a whole store: backups, and the import of an etcd. */
import type { Command, Flag } from "../command.ts";

export const existing: Flag = {
  name: "existing",
  value: "keep|replace",
  help: "how to handle existing keys",
};

const source = {
  name: "FILE",
  help:
    "the backup or all its parts, - for standard input, or the directory or s3:// URL of scheduled backups",
  many: true,
};
const endpoint: Flag = {
  name: "endpoint",
  value: "URL",
  help: "the S3 server (default: $AWS_ENDPOINT_URL), with $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY",
};
const sourceFlags: readonly Flag[] = [
  {
    name: "backup",
    value: "NAME",
    help: "which backup of a directory or URL (default: the latest complete one)",
  },
  { name: "identity", value: "FILE", many: true, help: "the age key that decrypts the backup" },
  endpoint,
];

export const backupCommands: readonly Command[] = [
  {
    words: ["backup", "save"],
    summary: "save a point-in-time snapshot of all keys and logs to a file",
    operands: [{ name: "FILE", help: "the file to write, - for standard output, or s3://BUCKET/PREFIX" }],
    flags: [
      { name: "partial", help: "if groups are unavailable, save the others and list what is missing" },
      {
        name: "recipient",
        value: "KEY",
        many: true,
        help: "for s3://, encrypt the backup to this age public key",
      },
      { name: "unencrypted", help: "for s3://, store the backup without encryption" },
      endpoint,
    ],
    client: true,
    examples: ["backup save monday.carillon", "backup save - | gzip > monday.carillon.gz"],
    notes: [
      "A backup does not block writes. An existing file is replaced only after the new one is complete.",
      "It holds all data and the hashes of the access tokens, and only --recipient encrypts it. Store it like a secret.",
    ],
    run: async (call) => (await import("../backup/save.ts")).save(call),
  },
  {
    words: ["backup", "ls"],
    summary: "list the scheduled backups in a directory or bucket",
    operands: [{ name: "URL", help: "a directory or s3://BUCKET/PREFIX, as in backup.to", many: true }],
    flags: [endpoint],
    examples: [
      "backup ls /mnt/backups",
      "backup ls 's3://backups/{region}' --endpoint https://s3.example.com",
    ],
    run: async (call) => (await import("../backup/locations.ts")).list(call),
  },
  {
    words: ["backup", "check"],
    summary: "have every node try its destination of scheduled backups",
    operands: [],
    flags: [],
    client: true,
    examples: ["backup check"],
    notes: [
      "Each node writes, lists, reads and deletes a small file. The command fails if one cannot store backups.",
    ],
    run: async (call) => (await import("../backup/check.ts")).check(call),
  },
  {
    words: ["backup", "inspect"],
    summary: "verify a backup and show its contents",
    operands: [source],
    flags: sourceFlags,
    examples: ["backup inspect monday.carillon", "backup inspect monday.carillon --json | jq .logs"],
    run: async (call) => (await import("../backup/save.ts")).inspect(call),
  },
  {
    words: ["backup", "restore"],
    summary: "restore a backup into a running cluster, which may have different groups and nodes",
    operands: [source],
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
      ...sourceFlags,
      {
        name: "prefix",
        value: "PREFIX",
        help: "restore only the keys and logs with this prefix, and their placement",
      },
      {
        name: "layout",
        value: "restore|exact|keep",
        help:
          "recreate regions, groups and key ranges (default if there is no data); exact refuses any difference",
      },
      {
        name: "credentials",
        value: "add|replace|skip",
        help: "how to restore tokens and issuers (default: add, if the cluster has no data)",
      },
      {
        name: "insist",
        help:
          "accept another cluster's backup although this cluster has data, and a prefix that ends inside a name",
      },
      {
        name: "dry-run",
        help: "report what the restore would do, without changing anything",
      },
    ],
    client: true,
    examples: [
      "backup restore monday.carillon",
      "backup restore s3://backups/orders --endpoint https://s3.example.com --identity backup.key",
      "backup restore monday.carillon --existing keep  # resumes an interrupted restore",
      "backup restore monday.carillon --prefix tenant/42/ --existing replace",
    ],
    run: async (call) => (await import("../backup/restore.ts")).restore(call),
  },
  {
    words: ["backup", "close"],
    summary: "refuse the calls of applications until a backup is restored",
    operands: [{ name: "BACKUP", help: "the name of the backup, for messages" }],
    flags: [{ name: "group", value: "GROUP,…", help: "close only these groups or regions" }],
    client: true,
    examples: ["backup close monday.carillon --group sin"],
    notes: ["It deletes nothing, and backup open undoes it."],
    run: async (call) => (await import("../backup/closing.ts")).close(call),
  },
  {
    words: ["backup", "open"],
    summary: "let applications use the data that is closed for a restore",
    flags: [{ name: "group", value: "GROUP,…", help: "open only these groups or regions" }],
    client: true,
    examples: ["backup open", "backup open --group sin"],
    notes: [
      "A complete restore opens the data itself. After this command, whatever has not been restored reads as absent.",
    ],
    run: async (call) => (await import("../backup/closing.ts")).open(call),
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
