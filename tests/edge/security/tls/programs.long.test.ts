/** `carillon cert` and nodes with TLS as processes, used by the CLI and by other TLS stacks. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { serialOf, servedSerial, testAuthority } from "../../../harness/certificates.ts";
import { freePorts } from "../../../harness/ports.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { type Ended, Running, runProgram } from "../../../harness/program.ts";
import { denoCommand, nodeCommand, RealCluster, sourceCommand } from "../../../harness/real_cluster.ts";
import { until } from "../../../harness/until.ts";

const folder = mkdtempSync(join(tmpdir(), "carillon-tls-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const tools = ["curl", "openssl", "nghttp"];
const withTools = needs(tools.join(", "), tools.every((tool) => Bun.which(tool) !== null));
const read = (name: string): string => readFileSync(join(folder, name), "utf8");
const carillon = (line: string, env: Record<string, string> = {}): Promise<Ended> =>
  runProgram(line.split(" "), { cwd: folder, env });

/** Returns the output of a command that must succeed. */
async function tool(line: string): Promise<string> {
  const ended = await runProgram([], {
    command: line.split(" "),
    cwd: folder,
    input: "",
    env: { no_proxy: "*" },
  });
  expect(ended, line).toMatchObject({ code: 0 });
  return ended.stdout + ended.stderr;
}

const start = (name: string, command?: readonly string[]): Promise<Running> =>
  Running.start(
    `start --durability.ack memory --listen.http 127.0.0.1:0 --tls.cert ${name}.crt --tls.key ${name}.key`
      .split(" "),
    { cwd: folder, ...command && { command } },
  );
const portOf = (node: Running): number => Number(new URL(String(node.first["http"])).port);

withTools(
  "curl, OpenSSL and nghttp accept our certificates by name and by address, also after a renewal",
  async () => {
    expect(await carillon("cert n1=n1.example,10.0.0.1")).toMatchObject({ code: 0 });
    const verify = "openssl verify -x509_strict -purpose sslserver -CAfile tls/ca.crt";
    await tool(`${verify} -verify_hostname n1.example -verify_ip 10.0.0.1 tls/n1.crt`);
    await using node = await start("tls/n1");
    const port = portOf(node);
    const curl = `curl -sSf --cacert tls/ca.crt --resolve n1.example:${port}:127.0.0.1 -w %{http_version}`;
    for (const host of ["n1.example", "127.0.0.1"]) {
      await tool(`${curl} -X PUT -d ${host}/ https://${host}:${port}/v1/kv/k`);
      expect(await tool(`${curl} https://${host}:${port}/v1/kv/k`)).toBe(`${host}/2`);
      expect(await tool(`${curl} --http1.1 https://${host}:${port}/v1/kv/k`)).toBe(`${host}/1.1`);
    }
    const client = `openssl s_client -connect 127.0.0.1:${port} -CAfile tls/ca.crt -verify_return_error`;
    expect(await tool(`${client} -verify_hostname n1.example -alpn h2`)).toContain("ALPN protocol: h2");
    expect(await tool(`${client} -verify_ip 127.0.0.1 -tls1_2 -alpn http/1.1`)).toContain(
      "ALPN protocol: http/1.1",
    );
    // nghttp only warns about a certificate that it cannot verify. It compares an address with DNS names, so it warns there.
    const nghttp = (host: string): Promise<string> =>
      tool(`env SSL_CERT_FILE=tls/ca.crt nghttp https://${host}:${port}/v1/kv/k`);
    expect(await nghttp("localhost")).toBe("127.0.0.1/");
    expect(await nghttp("127.0.0.1")).toMatch(/^127\.0\.0\.1\/(.*hostname mismatch\n)?$/);

    const before = ["ca.crt", "ca.key", "n1.crt"].map((name) => read(`tls/${name}`));
    expect(await carillon("cert n1 --valid 3d")).toMatchObject({ code: 0 });
    expect(["ca.crt", "ca.key", "n1.crt"].map((name, at) => read(`tls/${name}`) === before[at])).toEqual([
      true,
      true,
      false,
    ]);
    const renewed = serialOf({ cert: read("tls/n1.crt") });
    await until(
      "the node has reloaded",
      async () => await servedSerial(port, before[0]!).catch(() => "") === renewed,
    );
    expect(await tool(`${curl} https://n1.example:${port}/v1/kv/k`)).toBe("127.0.0.1/2");
    const { stdout } = await carillon(`doctor --url :${port} --ca tls/ca.crt`);
    expect(stdout).toMatch(/!\ttls\tthe certificate of \S+ expires at \S+, in 2 days/);
    expect(await node.stop()).toBe(0);
  },
  120_000,
);

withTools(
  "every runtime serves a full chain from OpenSSL, with RSA and EC keys in their older formats",
  async () => {
    const request = "openssl req -x509 -days 2 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
    await tool(`${request} -subj /CN=root -keyout root.key -out root.crt`);
    await tool(`${request} -subj /CN=middle -keyout middle.key -out middle.crt -CA root.crt -CAkey root.key`);
    await tool("openssl genrsa -traditional -out rsa.key 2048");
    await tool("openssl ecparam -genkey -name secp384r1 -out ec.key");
    for (const name of ["rsa", "ec"]) {
      await tool(
        `openssl req -x509 -days 2 -subj /CN=leaf -key ${name}.key -out ${name}.crt -CA middle.crt -CAkey middle.key ` +
          "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
      );
      writeFileSync(join(folder, `${name}.crt`), read(`${name}.crt`) + read("middle.crt"));
      for (const command of [sourceCommand, denoCommand, nodeCommand()]) {
        await using node = await start(name, command);
        const url = `https://127.0.0.1:${portOf(node)}/livez`;
        expect(await tool(`curl -sSf --cacert root.crt -o /dev/null -w %{http_version} ${url}`)).toBe("2");
      }
    }
    for (const format of ["", " -traditional"]) {
      await tool(`openssl pkey -in rsa.key -aes128 -passout pass:secret -out locked.key${format}`);
      const { code, stderr } = await carillon("config check --tls.cert rsa.crt --tls.key locked.key");
      expect([code, stderr]).toEqual([
        2,
        expect.stringContaining("tls.key locked.key: the key is encrypted"),
      ]);
    }
  },
  180_000,
);

test("cert takes its nodes from the configuration, keeps keys private, and never replaces a CA", async () => {
  writeFileSync(
    join(folder, "nodes.toml"),
    '[[nodes]]\nname = "a"\nlink = "[fd00::1]:4101"\nhttp = "https://A.example:4100"\n[[nodes]]\nname = "b"\n',
  );
  const { nodes } = JSON.parse((await carillon("cert --config nodes.toml --dir own --json")).stdout);
  expect(nodes.map(({ hosts }: { hosts: string[] }) => hosts.join())).toEqual([
    "a.example,fd00::1,localhost,127.0.0.1,::1",
    "b,localhost,127.0.0.1,::1",
  ]);
  const modeOf = (name: string): number => statSync(join(folder, "own", name)).mode & 0o777;
  expect(["ca.key", "a.key", "ca.crt", "a.crt"].map(modeOf)).toEqual([0o600, 0o600, 0o644, 0o644]);
  const before = read("own/ca.crt") + read("own/a.crt");
  const refused = async (operands: string, message: string): Promise<void> => {
    const { code, stderr } = await carillon(`cert --dir own ${operands}`);
    expect([code, stderr]).toEqual([2, expect.stringContaining(message)]);
    expect(read("own/ca.crt") + read("own/a.crt")).toBe(before);
  };
  await refused("CA=ca.example", "reserved");
  await refused("../a=a.example", "a name must consist of");
  await refused("a c=c.example:4100", "without scheme or port");
  rmSync(join(folder, "own/ca.key"));
  await refused("a", "own/ca.key is missing");
}, 120_000);

test(
  "commands reach every node of a cluster with TLS, explain failures, and invite a node with TLS",
  async () => {
    const tls = await testAuthority();
    writeFileSync(join(folder, "cluster.crt"), tls.ca);
    await using cluster = await RealCluster.start({
      tls,
      nodes: 2,
      // As after TLS was turned on, n2 is still listed with http://.
      beforeStart(nodes) {
        const { url } = nodes[1]!;
        for (const { config } of nodes) {
          writeFileSync(config, readFileSync(config, "utf8").replace(url, url.replace("https", "http")));
        }
        return Promise.resolve();
      },
    });
    const { url } = cluster.nodes[0]!;
    const env = { CARILLON_URL: url, CARILLON_CA: "cluster.crt" };
    const doctor = await carillon("doctor", env);
    expect(doctor.stdout).toContain("all 2 respond and are ready");
    expect(doctor.stdout).toMatch(/✓\ttls\t.* in 729 days, as the first of 2/);
    writeFileSync(join(folder, "client.toml"), '[tls]\nca = "cluster.crt"\n');
    const status = await carillon(`status --url ${url}`, { CARILLON_CONFIG: "client.toml" });
    expect(status.stdout).toMatch(/^n2\t.* MiB/m);

    for (
      const [at, reason, next] of [[url, "unknown-ca", "CARILLON_CA"], [
        url.replace("https", "http"),
        "tls-only",
        url,
      ]]
    ) {
      expect(JSON.parse((await carillon(`kv put k v --json --url ${at}`)).stdout)).toMatchObject({
        error: { code: "unreachable", outcome: "none", tls: reason },
        try: expect.stringContaining(next!),
        exit: 5,
      });
    }

    const [http, link] = await freePorts(2);
    const invited = await carillon(
      `nodes invite n3 --link 127.0.0.1:${link} --http https://127.0.0.1:${http}`,
      env,
    );
    expect(invited.stderr).toContain("carillon cert 'n3=127.0.0.1'");
    const { cert, key } = await tls.issue();
    writeFileSync(join(folder, "n3.crt"), cert);
    writeFileSync(join(folder, "n3.key"), key);
    const [, variable, , ...args] = invited.stdout.trim().split(" ");
    await using joined = await Running.start(args, {
      cwd: folder,
      env: Object.fromEntries([variable!.split("=")]),
    });
    expect(joined.first["http"]).toBe(`https://localhost:${http}`);
    expect(await carillon(`kv put k v --url :${http}`, env)).toMatchObject({ code: 0 });
  },
  180_000,
);

test("doctor names the renewal of an expired certificate, and no restore", async () => {
  const { ca, issue } = await testAuthority();
  const { cert, key } = await issue({ nowMs: Date.now() - 60_000, validMs: 1_000 });
  for (const [name, text] of Object.entries({ ca, crt: cert, key })) {
    writeFileSync(join(folder, `old.${name}`), text);
  }
  await using node = await start("old");
  const { code, stderr } = await carillon(`doctor --url :${portOf(node)} --ca old.ca`);
  expect([code, stderr]).toEqual([5, expect.stringMatching(/has expired.*\n +try: carillon rollout renew /)]);
});
