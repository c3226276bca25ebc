/** carillon etcd import: copies a running etcd into the cluster. */
import { CarillonError } from "../../../core/errors.ts";
import { importEtcd } from "../../protocols/facades/etcd/import.ts";
import { EtcdSource, type SourceOptions } from "../../protocols/facades/etcd/source.ts";
import { loadAuthorities, loadCertificate } from "../../security/tls/load.ts";
import { count } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { Progress } from "../io/progress.ts";

const defaultTimeoutMs = 30_000;

export async function importFromEtcd(call: Call): Promise<number> {
  const options = await sourceOf(call);
  const progress = new Progress(call, 0);
  const imported = await withNode(call, async (carillon) => {
    const source = new EtcdSource(options);
    try {
      const onProgress = (what: string, bytes: number): Promise<void> => progress.show(what, bytes);
      return await importEtcd(source, carillon, { replace: call.on("replace"), onProgress });
    } finally {
      source.close();
      await progress.clear();
    }
  });
  const { keys, leases, revision, latestRevision } = imported;
  if (latestRevision !== revision) {
    throw new CarillonError(
      "check-failed",
      `Cannot complete the import: etcd is at revision ${latestRevision} by now, and the copy of revision ${revision} ` +
        "lacks those changes; stop etcd's clients, and repeat this with --replace. " +
        "If they were stopped, only leases have expired, and the copy can be used",
      { outcome: "applied", facts: { revision, latestRevision } },
    );
  }
  if (call.output.format !== "text") await call.output.json(imported);
  else {await call.output.note(
      `copied and verified ${count(keys, "key")} of revision ${revision}, with ${count(leases, "lease")}`,
    );}
  return exits.fine;
}

/** Also reads the variables of etcdctl, so that a shell that is set up for it works. */
async function sourceOf(call: Call): Promise<SourceOptions> {
  const setting = (flag: string, variable: string): string | undefined =>
    call.text(flag) ?? (call.environment[`ETCDCTL_${variable}`] || undefined);
  const [ca, cert, key] = [
    setting("etcd-ca", "CACERT"),
    setting("etcd-cert", "CERT"),
    setting("etcd-key", "KEY"),
  ];
  if ((cert === undefined) !== (key === undefined)) {
    call.fail("--etcd-cert and --etcd-key must be given together");
  }
  // Any member has all keys, so the first of a list of endpoints is enough.
  const endpoint = call.operands[0]!.split(",")[0]!.trim();
  const url = endpoint.includes("://") ? endpoint : `${ca ?? cert ? "https" : "http"}://${endpoint}`;
  if (!URL.canParse(url) || !/^https?:/i.test(url)) {
    call.fail(`ENDPOINT must look like host:2379, not "${endpoint}"`);
  }
  if (/^http:/i.test(url) && (call.text("etcd-ca") ?? call.text("etcd-cert")) !== undefined) {
    call.fail(`certificates need an https:// endpoint, and ${url} would be reached without TLS`);
  }
  const [, name, inline] = /^([^:]*)(?::(.*))?$/s.exec(setting("etcd-user", "USER") ?? "")!;
  const password = inline ?? call.environment.ETCDCTL_PASSWORD;
  if (name && password === undefined) {
    call.fail("--etcd-user needs NAME:PASSWORD, or the password in ETCDCTL_PASSWORD");
  }
  const names = { cert: "--etcd-cert", key: "--etcd-key" };
  return {
    origin: new URL(url).origin,
    tls: {
      ...ca !== undefined && { ca: await loadAuthorities(ca, "--etcd-ca") },
      ...cert !== undefined && (await loadCertificate({ cert, key: key! }, names)).pair,
    },
    user: name ? { name, password: password! } : undefined,
    timeoutMs: timeoutOf(call).timeoutMs ?? defaultTimeoutMs,
  };
}
