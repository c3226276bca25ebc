/** Scheduled backups with real processes, a real S3 server, the real `age` and really full disks. */
import { afterAll, expect } from "bun:test";
import { createHash, randomBytes } from "node:crypto";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Destination } from "../../../edge/backups/destinations/destination.ts";
import { Directory } from "../../../edge/backups/destinations/directory.ts";
import { parseLocation } from "../../../edge/backups/destinations/location.ts";
import { openDestination } from "../../../edge/backups/destinations/open.ts";
import { blocks, elements } from "../../../edge/backups/destinations/xml.ts";
import { identitiesIn, newIdentityFile, recipientsOf } from "../../../edge/backups/stored/encryption.ts";
import { removeBackup } from "../../../edge/backups/stored/layout.ts";
import type { NodeEvent } from "../../../edge/health/event.ts";
import { open } from "../../../mod.ts";
import { testAuthority } from "../../harness/certificates.ts";
import { freePorts } from "../../harness/ports.ts";
import { needs } from "../../harness/prerequisite.ts";
import { fromSource, Running, runProgram } from "../../harness/program.ts";
import { mountSmall, unmount, withMounts } from "../../harness/small_mount.ts";
import { until } from "../../harness/until.ts";
import { awsVariables, credentials } from "./bucket.ts";
import { hasMinio, type Minio, startMinio, withMinio } from "./minio.ts";

const root = mkdtempSync(join(tmpdir(), "carillon-s3-"));
afterAll(() => rmSync(root, { recursive: true, force: true }));
const newFolder = (): string => mkdtempSync(join(root, "test-"));
const mebibyte = 1 << 20;

function destinationAt({ url }: Pick<Minio, "url">, text: string, given = credentials): Destination {
  const location = parseLocation(text, { endpoint: url, endpointName: "endpoint" });
  return openDestination(location, { runtime, credentials: () => given });
}

async function contentOf(destination: Destination, file: string): Promise<Buffer> {
  return Buffer.concat(await Array.fromAsync(destination.read(file)));
}

withMinio("files of any size are stored whole or not at all, under any prefix", async () => {
  await using minio = await startMinio(newFolder());
  const destination = destinationAt(minio, "s3://backups/a b+c&<é>%20/(x)");
  const sizes = [0, 1, 8 * mebibyte, 16 * mebibyte + 1];
  for (const size of sizes) {
    const bytes = randomBytes(size);
    await destination.write(`sizes/${size}`, [bytes.subarray(0, 100), bytes.subarray(100)]);
    expect((await contentOf(destination, `sizes/${size}`)).equals(bytes)).toBe(true);
  }
  const broken = function* (): Generator<Uint8Array> {
    yield new Uint8Array(9 * mebibyte);
    throw new Error("the source has failed");
  };
  await expect(destination.write("sizes/1", broken())).rejects.toThrow("the source has failed");
  expect(await contentOf(destination, "sizes/1")).toHaveLength(1);
  const prefix = encodeURIComponent("a b+c&<é>%20/(x)/sizes/1");
  expect(await minio.request("GET", `/backups?uploads=&prefix=${prefix}`)).not.toContain("<UploadId>");
  expect(await destination.list("")).toEqual(["sizes"]);
  expect((await destination.list("sizes")).sort()).toEqual(sizes.map(String).sort());
  for (const name of [...sizes, "absent"]) await destination.remove(`sizes/${name}`);
  expect(await destination.list("")).toEqual([]);

  await expect(contentOf(destination, "absent")).rejects.toMatchObject({ code: "not-found" });
  await expect(destinationAt(minio, "s3://other").list("")).rejects.toThrow("the bucket does not exist");
  for (const wrong of [{ accessKeyId: "nobody" }, { secretAccessKey: "wrong" }]) {
    await expect(destinationAt(minio, "s3://backups", { ...credentials, ...wrong }).write("a", []))
      .rejects.toThrow("check the access key ID and the secret access key");
  }
  await minio[Symbol.asyncDispose]();
  await expect(destination.list("")).rejects.toThrow(
    `${minio.url} cannot be reached (no server is listening)`,
  );
});

withMinio(
  "a bucket with Object Lock takes backups, keeps their versions, and needs a lifecycle rule",
  async () => {
    await using minio = await startMinio(newFolder());
    const configure = (name: string, body: string): Promise<string> =>
      minio.request("PUT", `/locked?${name}=`, {
        body,
        headers: { "content-md5": createHash("md5").update(body).digest("base64") },
      });
    await minio.request("PUT", "/locked", { headers: { "x-amz-bucket-object-lock-enabled": "true" } });
    await configure(
      "object-lock",
      "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>" +
        "<Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
    );
    const destination = destinationAt({ url: `${minio.url}/locked` }, "s3://locked/shop");
    for (const [file, size] of [["part.json", 1], ["n1.carillon", 9 * mebibyte]] as const) {
      await destination.write(`old/fra/${file}`, [randomBytes(size)]);
      expect(await destination.size(`old/fra/${file}`)).toBe(size);
    }
    await removeBackup(destination, "old");
    // MinIO still lists the folders, so each later expiry tries again.
    await removeBackup(destinationAt(minio, "s3://locked/shop"), "old");
    expect(await destination.list("old/fra")).toEqual([]);
    const versions = await minio.request("GET", "/locked?versions=&prefix=shop");
    expect([blocks(versions, "Version").length, blocks(versions, "DeleteMarker").length]).toEqual([2, 2]);

    expect(await destinationAt(minio, "s3://backups").warnings()).toEqual([]);
    expect(await destinationAt(minio, "s3://locked").warnings()).toEqual([
      expect.stringMatching(/noncurrent versions$/),
    ]);
    await configure(
      "lifecycle",
      "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>shop/</Prefix></Filter><NoncurrentVersionExpiration>" +
        "<NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>",
    );
    expect(await destination.warnings()).toEqual([]);
  },
);

withMinio("temporary credentials work with an unknown region and a wrong clock", async () => {
  await using minio = await startMinio(newFolder(), undefined, "north");
  // MinIO serves buckets before it has loaded its identities.
  const issued = await until("MinIO issues credentials", () =>
    minio.request("POST", "/", {
      service: "sts",
      headers: { "content-type": "application/x-www-form-urlencoded" },
      body: "Action=AssumeRole&Version=2011-06-15",
    }).catch((error) => error.message.includes("Server not initialized") ? false : Promise.reject(error)));
  const field = (name: string): string => elements(issued, name)[0]!;
  const temporary = {
    accessKeyId: field("AccessKeyId"),
    secretAccessKey: field("SecretAccessKey"),
    sessionToken: field("SessionToken"),
  };
  const clock = { ...runtime.clock, unixMs: () => Date.now() - 3_600_000 };
  const destination = openDestination(
    { kind: "s3", bucket: "backups", path: "", endpoint: minio.url },
    { runtime: { ...runtime, clock }, credentials: () => temporary },
  );
  await destination.write("a", [randomBytes(7 * mebibyte)]);
  expect(await destination.list("")).toEqual(["a"]);
});

withMounts("a directory in memory is refused, unless the data is there too", async () => {
  const folder = newFolder();
  mountSmall(folder, 1);
  try {
    await expect(new Directory(folder).checkLasts("/proc")).rejects.toThrow("is in memory");
    await new Directory(folder).checkLasts(folder);
  } finally {
    unmount(folder);
  }
});

withMinio("the advice for a failure of TLS names the settings of backups", async () => {
  const authority = await testAuthority();
  await using plain = await startMinio(newFolder());
  await using secure = await startMinio(newFolder(), { ...await authority.issue(), ca: authority.ca });
  const reasons = await Promise.all(
    [plain, secure].map(({ url }) =>
      destinationAt({ url: url.replace("http:", "https:") }, "s3://backups").list("").then(String, String)
    ),
  );
  expect(reasons).toEqual([expect.stringContaining("use http://)"), expect.stringContaining("backup.ca")]);
});

withMounts("a read-only directory is explained", async () => {
  const folder = newFolder();
  mountSmall(folder, 1);
  try {
    Bun.spawnSync(["mount", "-o", "remount,ro", folder]);
    await expect(new Directory(join(folder, "absent")).write("a", [])).rejects.toThrow(
      "must exist when the node starts",
    );
  } finally {
    unmount(folder);
  }
});

const deno = join(import.meta.dir, "../../../node_modules/.bin/deno");
const programs: Readonly<Record<string, (folder: string) => Promise<readonly string[]>>> = {
  Bun: () => Promise.resolve(fromSource),
  Deno: () => Promise.resolve([deno, "run", "-A", fromSource[1]!]),
  async Node(outdir) {
    const { outputs } = await Bun.build({
      entrypoints: [fromSource[1]!],
      target: "node",
      outdir,
      naming: "main.mjs",
    });
    return ["node", outputs[0]!.path];
  },
};

for (const [name, programIn] of Object.entries(programs)) {
  withMinio(`on ${name}, the system's CAs are trusted unless others are named`, async () => {
    const folder = newFolder();
    const command = await programIn(folder);
    const authority = await testAuthority();
    await using minio = await startMinio(folder, { ...await authority.issue(), ca: authority.ca });
    const [system, other] = [join(folder, "system.crt"), join(folder, "other.crt")];
    writeFileSync(other, (await testAuthority()).ca);
    writeFileSync(system, `# A comment\n${readFileSync(other)}\n${authority.ca}`.replaceAll("\n", "\r\n"));
    const ls = async (env: object): Promise<string> =>
      (await runProgram(["backup", "ls", "s3://backups", "--endpoint", minio.url], {
        command,
        env: { ...awsVariables, DENO_TLS_CA_STORE: "mozilla", ...env },
      })).stderr;
    const cases = [{ SSL_CERT_FILE: system }, { SSL_CERT_DIR: folder }, {}, {
      SSL_CERT_FILE: system,
      AWS_CA_BUNDLE: other,
    }];
    const [trusted, refused] = ["there are no backups", "certificate"].map((text) =>
      expect.stringContaining(text)
    );
    expect(await Promise.all(cases.map(ls))).toEqual([trusted, trusted, refused, refused]);
  });

  withMinio(
    `on ${name}, a node's encrypted backup goes over TLS in pieces, and restores from nothing`,
    async () => {
      const folder = newFolder();
      const command = await programIn(folder);
      const authority = await testAuthority();
      await using minio = await startMinio(folder, { ...await authority.issue(), ca: authority.ca });
      const [ca, key, secret] = ["ca.crt", "backup.key", "secret"].map((file) => join(folder, file)) as [
        string,
        string,
        string,
      ];
      writeFileSync(ca, authority.ca);
      writeFileSync(key, await newIdentityFile());
      writeFileSync(secret, "not rotated yet\n");
      const [port] = await freePorts(1);
      const settings = {
        "node.data": join(folder, "node"),
        "listen.http": `127.0.0.1:${port}`,
        "backup.to": "s3://backups/{region}",
        "backup.endpoint": minio.url,
        "backup.ca": ca,
        "backup.every": "2s",
        "backup.recipients": (await recipientsOf(identitiesIn(readFileSync(key, "utf8"), key))).join(),
        "backup.accessKeyId": credentials.accessKeyId,
        "backup.secretAccessKey": `file:${secret}`,
      };
      const values = Array.from({ length: 10 }, () => randomBytes(mebibyte));
      {
        const flags = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value]);
        await using node = await Running.start(["start", ...flags], { command });
        await using client = await open(`http://127.0.0.1:${port}`);
        for (const [index, value] of values.entries()) await client.kv.put(`k${index}`, value);
        const writtenAt = Date.now();
        await until("the wrong secret is reported", () => node.stderr.includes("SignatureDoesNotMatch"));
        writeFileSync(secret, `${credentials.secretAccessKey}\n`);
        await until("a backup has the writes", async () => {
          const seconds = /^carillon_backup_last_success\w+ (\d+)/m.exec(await client.admin.metrics())![1];
          return Number(seconds) * 1_000 > writtenAt;
        });
      }
      await using target = await open({ http: { host: "127.0.0.1", port: 0 } });
      const restored = await runProgram(
        [
          "backup",
          "restore",
          "s3://backups/{region}",
          "--endpoint",
          minio.url,
          "--identity",
          key,
          "--url",
          target.url!,
        ],
        { command, env: { ...awsVariables, AWS_CA_BUNDLE: ca } },
      );
      expect(restored).toMatchObject({ code: 0 });
      for (const [index, value] of values.entries()) {
        expect(value.equals((await target.kv.get(`k${index}`))!.bytes())).toBe(true);
      }
    },
  );
}

needs("age", Bun.which("age") !== null)("age's own keys work, and age decrypts a part", async () => {
  const folder = newFolder();
  const [key, to] = [join(folder, "key"), join(folder, "backups")];
  Bun.spawnSync(["age-keygen", "-o", key]);
  const recipients = [Bun.spawnSync(["age-keygen", "-y", key]).stdout.toString().trim()];
  const events: NodeEvent[] = [];
  await using _node = await open({
    backup: { to, every: "1s", recipients },
    onEvent: (event) => events.push(event),
  });
  const { backup } = await until(
    "it is stored",
    () => events.find((event) => event.kind === "backup-stored"),
  );
  const file = join(to, backup, "local/local.carillon.age");
  const input = Bun.spawnSync(["age", "-d", "-i", key, file]).stdout;
  expect(await runProgram(["backup", "inspect", "-"], { input })).toMatchObject({ code: 0 });
  expect(await runProgram(["backup", "inspect", file, "--identity", key])).toMatchObject({ code: 0 });
});

for (const kind of ["directory", "bucket"]) {
  (kind === "bucket" && !hasMinio ? withMinio : withMounts)(
    `a full ${kind} is named, and keeps its backup`,
    async () => {
      const folder = newFolder();
      const small = join(folder, "data");
      mountSmall(small, 16);
      try {
        await using minio = kind === "bucket" ? await startMinio(folder) : null;
        const to = minio === null ? small : `s3://backups?endpoint=${minio.url}`;
        const events: NodeEvent[] = [];
        const backup = { to, every: "1s", keep: 1, keepDays: 0, recipients: [], credentials };
        await using node = await open({ backup, onEvent: (event) => events.push(event) });
        await until("a backup is stored", () => events.some(({ kind }) => kind === "backup-stored"));
        for (let index = 0; index < 20; index++) await node.kv.put(`k${index}`, new Uint8Array(mebibyte));
        await until(
          () => `it is reported, among ${JSON.stringify(events.slice(-3))}`,
          () => events.some((event) => event.kind === "backup-failed" && / is full/.test(event.reason)),
        );
        await node.close();
        expect(await runProgram(["backup", "inspect", to], { env: awsVariables })).toMatchObject({ code: 0 });
        expect(readdirSync(small, { recursive: true }).filter((name) => /\.part$/.test(String(name))))
          .toEqual([]);
      } finally {
        unmount(small);
      }
    },
  );
}
