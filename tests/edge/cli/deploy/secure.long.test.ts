/** carillon deploy: TLS and tokens for new clusters, and what stays as it is for existing ones. */
import { afterAll, expect, test } from "bun:test";
import { X509Certificate } from "node:crypto";
import { appendFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parse } from "smol-toml";
import { hashOf } from "../../../../edge/security/credentials/secret.ts";
import { newAuthority } from "../../../../edge/security/tls/issue.ts";
import { runProgram } from "../../../harness/program.ts";
import { deployment, filesIn, newFolder } from "./kit.ts";

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

const plainFile = '[[nodes]]\nname = "a"\nlink = "a.internal:4101"\nhttp = "http://a.internal:4100"\n';

/** A folder in which deploy writes the files of one platform, with `source` as its carillon.toml. */
function place(name: string, platform: string, source?: string) {
  const folder = join(root, name);
  const out = join(folder, "deploy", platform);
  mkdirSync(folder);
  if (source !== undefined) writeFileSync(join(folder, "carillon.toml"), source);
  const read = (path: string): string => readFileSync(join(out, path), "utf8");
  return {
    out,
    read,
    deploy: (...args: string[]) => deployment(folder, [platform, ...args]),
    refusal: async (...args: string[]): Promise<string> => {
      const before = filesIn(folder);
      const { code, stderr } = await runProgram(["deploy", platform, ...args], { cwd: folder });
      expect([code === 0, filesIn(folder)]).toEqual([false, before]);
      return stderr;
    },
    config: () => parse(read("carillon.toml")),
    certificate: (node: string) => new X509Certificate(read(`secrets/tls/${node}.crt`)),
  };
}

test("Kubernetes: certificates name the pod and the service", async () => {
  const { deploy, read, certificate } = place("pods", "kubernetes");
  const { notes } = await deploy("--name", "shop", "--hosts", "shop.prod.svc,10.0.0.9");
  expect(notes).toEqual([]);
  const second = certificate("shop-1");
  expect(second.verify(certificate("ca").publicKey)).toBe(true);
  const names = ["shop", "shop.default.svc.cluster.local", "shop-1.shop-nodes", "shop.prod.svc", "localhost"];
  expect([...names, "shop-0.shop-nodes"].filter((name) => second.checkHost(name))).toEqual(names);
  expect(second.checkIP("10.0.0.9")).toBe("10.0.0.9");
  expect<unknown>(read("nodes.yaml").match(/httpGet: .*/g)).toEqual(
    ["/livez", "/livez", '"/readyz?exclude=lag%2Cdisk%2Cdraining%2C"'].map((path) =>
      `httpGet: { path: ${path}, port: http, scheme: HTTPS }`
    ),
  );
});

test("the configuration lists the hashes of the clients' tokens, and Prometheus gets the one for metrics", async () => {
  const { deploy, read, config } = place("tokens", "compose");
  await deploy();
  const hash = (name: string): string => hashOf(read(`secrets/clients/${name}.token`).trim());
  expect(config()["tokens"]).toEqual([
    {
      name: "app",
      hash: hash("app"),
      keys: ["*=write"],
      logs: ["*=append,consume,manage"],
      groups: ["*=send,listen"],
    },
    { name: "metrics", hash: hash("metrics"), cluster: ["observe"] },
  ]);
  expect(Bun.YAML.parse(read("prometheus.yml"))).toEqual({
    rule_files: ["alerts.yml"],
    scrape_configs: [{
      job_name: "carillon",
      scheme: "https",
      authorization: { credentials_file: "secrets/clients/metrics.token" },
      tls_config: { ca_file: "secrets/tls/ca.crt" },
      static_configs: [{ targets: ["localhost:4100", "localhost:4110", "localhost:4120"] }],
    }],
  });
});

test("Fly checks over TLS and passes it through; with --no-tls, its proxy terminates TLS", async () => {
  const app = (text: string): unknown => parse(text.replace(/^# (?=\[|\w+ = )/gm, ""));
  const secure = place("fly", "fly");
  await secure.deploy("--name", "shop");
  expect(app(secure.read("fra-1.toml"))).toMatchObject({
    checks: { ready: { protocol: "https", tls_skip_verify: true } },
    services: [{ internal_port: 4_100, ports: [{ port: 443 }] }],
  });
  expect(secure.certificate("fra-1").checkHost("shop-fra-1.fly.dev")).toBe("shop-fra-1.fly.dev");

  const plain = place("fly-plain", "fly");
  expect((await plain.deploy("--no-tls")).notes).toEqual([]);
  expect(app(plain.read("fra-1.toml"))).toMatchObject({ http_service: { internal_port: 4_100 } });
  expect(
    Object.entries(filesIn(plain.out)).filter(([path, text]) =>
      /https:|(?<!carillon_)tls[./_]|TLS_/.test(path + text)
    ),
  )
    .toEqual([]);
});

test("an existing cluster gets TLS only on request, and keeps its secrets and the operator's edits", async () => {
  const { deploy, refusal, read, config, out } = place("later", "systemd", plainFile);
  expect((await deploy()).notes).toContainEqual(
    expect.stringMatching(/: carillon deploy systemd --tls --force$/),
  );
  expect([config()["tls"], existsSync(join(out, "secrets/tls"))]).toEqual([undefined, false]);
  appendFileSync(join(out, "carillon.toml"), "# mine\n");
  const secrets = filesIn(join(out, "secrets"));

  expect(await refusal("--tls")).toContain("try: carillon deploy systemd --tls --force");
  const { commands } = await deploy("--tls", "--force");
  expect(commands).toContainEqual(
    expect.stringContaining("CARILLON_URL=https://a.internal:4100 CARILLON_CA="),
  );
  expect(read("carillon.toml")).toContain("# mine\n");
  expect(config()).toMatchObject({
    tls: { cert: "/etc/carillon/tls/tls.crt" },
    nodes: [{ http: "https://a.internal:4100" }],
  });
  expect(filesIn(join(out, "secrets"))).toMatchObject(secrets);

  // The source file still says nothing of TLS.
  const withTls = filesIn(join(out, "secrets"));
  await deploy("--config", "carillon.toml", "--force");
  expect([config()["tls"], filesIn(join(out, "secrets"))]).toEqual([expect.any(Object), withTls]);
  expect(await refusal("--no-tls", "--force")).toContain("remove its [tls] section");
});

test("regenerating from a source file neither revokes a token nor revives a revoked one", async () => {
  const { deploy, read, config, out } = place("regenerated", "systemd", plainFile);
  await deploy();
  const [app] = config()["tokens"] as unknown[];
  rmSync(join(out, "secrets/clients/app.token"));
  writeFileSync(join(out, "carillon.toml"), read("carillon.toml").split('[[tokens]]\nname = "metrics"')[0]!);
  await deploy("--config", "carillon.toml", "--force");
  expect<unknown>(config()["tokens"]).toEqual([app]);
});

test("only --renew replaces certificates, and it keeps the CA unless that was deleted", async () => {
  const { deploy, refusal, read, certificate, out } = place("renew", "docker");
  await deploy("--nodes", "a");
  const [ca, first] = [read("secrets/tls/ca.key"), read("secrets/tls/a.key")];
  writeFileSync(
    join(out, "carillon.toml"),
    read("carillon.toml").replace("https://a:", "https://a.example:"),
  );
  expect((await deploy("--force")).notes).toEqual([
    "deploy/docker/secrets/tls/a.crt does not list a.example: carillon deploy docker --renew",
  ]);
  expect(read("secrets/tls/a.key")).toBe(first);
  expect((await deploy("--renew")).notes).toEqual([]);
  expect([read("secrets/tls/ca.key"), certificate("a").checkHost("a.example")]).toEqual([ca, "a.example"]);

  rmSync(join(out, "secrets/tls/ca.key"));
  expect(await refusal("--renew")).toContain("it needs both ca.crt and ca.key");
  rmSync(join(out, "secrets/tls"), { recursive: true });
  expect((await deploy()).notes[0]).toContain("there is no deploy/docker/secrets/tls/ca.crt");
  await deploy("--renew");
  expect(read("secrets/tls/ca.key")).not.toBe(ca);
  expect(certificate("a").verify(certificate("ca").publicKey)).toBe(true);
});

test("no certificate outlasts its CA, and an expired CA issues none", async () => {
  const { deploy, refusal, certificate, out } = place("old-ca", "docker");
  const dayMs = 86_400_000;
  const ageCa = async (days: number): Promise<void> => {
    const { cert, key } = await newAuthority({ nowMs: Date.now() - days * dayMs, validMs: 10 * dayMs });
    writeFileSync(join(out, "secrets/tls/ca.crt"), cert);
    writeFileSync(join(out, "secrets/tls/ca.key"), key);
  };
  await deploy("--nodes", "a");
  await ageCa(5);
  await deploy("--renew");
  const [leaf, ca] = ["a", "ca"].map((name) => Date.parse(certificate(name).validTo));
  expect(Math.abs(leaf! - ca!)).toBeLessThan(dayMs);
  await ageCa(15);
  expect(await refusal("--renew")).toContain("it has expired");
});

test("nodes that stay on their machines keep their tokens and certificates", async () => {
  const tls = { cert: "/etc/ssl/a/chain.pem", key: "/etc/ssl/a/key.pem" };
  const listed = { name: "app", hash: hashOf("theirs"), keys: ["shop/*=read"] };
  const source = `[listen]\ntoken = "in-use"\n[tls]\ncert = "${tls.cert}"\nkey = "${tls.key}"\n` +
    `${
      plainFile.replace("http://", "https://")
    }[[tokens]]\nname = "app"\nhash = "${listed.hash}"\nkeys = ["shop/*=read"]\n`;
  const service = place("stay", "systemd", source);
  await service.deploy();
  expect(service.read("secrets/token")).toBe("in-use\n");
  expect(service.config()).toMatchObject({ tls, tokens: [listed, { name: "metrics" }] });
  // A container cannot read the machine's files, and a new CA would lock out the clients.
  const container = place("stay-docker", "docker", source);
  expect((await container.deploy()).notes).toContainEqual(
    expect.stringContaining("copy the certificate of a to"),
  );
  expect([service, container].map(({ out }) => existsSync(join(out, "secrets/tls")))).toEqual([false, false]);
});

test("contradictory or invalid requests write nothing", async () => {
  const { refusal } = place("refused", "systemd");
  expect(await refusal("--tls", "--no-tls")).toContain("exclude each other");
  expect(await refusal("--no-tls", "--renew")).toContain("use no certificates");
  expect(await refusal("--hosts", "https://db.example")).toContain("without scheme or port");
  expect(await refusal("--nodes", "ca")).toContain('the node name "ca"');
  const proxied = place(
    "proxied",
    "systemd",
    plainFile.replace("http://a.internal:4100", "https://a.example"),
  );
  expect(await proxied.refusal("--tls")).toContain("belongs to a proxy");
});
