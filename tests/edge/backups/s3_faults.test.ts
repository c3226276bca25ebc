/** A bucket as a destination, with the rules and the faults of real S3 services, on a stand-in. */
import { expect, test } from "bun:test";
import { createHash } from "node:crypto";
import { runtime } from "#runtime";
import type { S3Credentials } from "../../../edge/backups/destinations/destination.ts";
import { Bucket } from "../../../edge/backups/destinations/s3.ts";
import { readText } from "../../../edge/backups/stored/layout.ts";
import { brokenConnection } from "../../harness/server.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { credentials, type FakeBucket, s3Error, startBucket } from "./bucket.ts";

onVirtualTime();
const hello = new TextEncoder().encode("hello");
const twoPieces = new Uint8Array((8 << 20) + 1).fill(7);
const nowMs = (): number => runtime.clock.unixMs();

function at({ url }: FakeBucket, given: () => S3Credentials = () => credentials): Bucket {
  return new Bucket({ kind: "s3", bucket: "b", path: "shop", endpoint: url }, {
    runtime,
    credentials: given,
  });
}

test("a bucket with Object Lock gets a checksum with every piece", async () => {
  await using server = await startBucket();
  server.intercept = (method, _, { headers, body }) =>
    method === "PUT" && headers.get("content-md5") !== createHash("md5").update(body).digest("base64")
      ? s3Error(400, "InvalidRequest")
      : undefined;
  for (const bytes of [new Uint8Array(0), hello, twoPieces]) {
    await at(server).write("file", [bytes]);
    expect(await at(server).size("file")).toBe(bytes.byteLength);
  }
  expect(await at(server).size("fil")).toBeNull();
});

test.each([
  [503, "SlowDown"],
  [500, "InternalError"],
  [502, ""],
  [429, ""],
  [408, ""],
  [400, "RequestTimeout"],
  [400, "IncompleteBody"],
  [400, "BadDigest"],
  [400, "KMS.ThrottlingException"],
  [409, "OperationAborted"],
  [307, "TemporaryRedirect"],
  [200, "InternalError"],
  [200, "SlowDown"],
])("a write outlasts 12 s of %d %s", async (status, code) => {
  await using server = await startBucket();
  const endMs = nowMs() + 12_000;
  server.intercept = () => nowMs() < endMs ? s3Error(status, code) : undefined;
  await at(server).write("file", [hello]);
  expect(server.objects.get("shop/file")).toEqual(hello);
});

test.each([
  [403, "InvalidObjectState", "is archived"],
  [400, "ExpiredToken", "renew the credentials"],
  [501, "NotImplemented", "NotImplemented"],
  [301, "PermanentRedirect", "another endpoint; use b.elsewhere.invalid"],
  [404, "NoSuchKey", "write {bucket} in its place"],
])("%d %s is explained, and not repeated", async (status, code, message) => {
  await using server = await startBucket();
  let requests = 0;
  server.intercept = () => (requests++, s3Error(status, code, "<Endpoint>b.elsewhere.invalid</Endpoint>"));
  expect(await at(server).list("").catch(String)).toContain(message);
  expect(requests).toBe(1);
});

test.each([
  ["seconds", () => "30", 30],
  ["a date", () => new Date(nowMs() + 30_000).toUTCString(), 30],
  ["a day", () => "86400", 60],
])("Retry-After as %s is obeyed, up to a minute", async (_, value, seconds) => {
  await using server = await startBucket();
  const timesMs: number[] = [];
  server.intercept = () =>
    timesMs.push(nowMs()) > 1
      ? undefined
      : new Response("", { status: 429, headers: { "retry-after": value() } });
  await at(server).list("");
  expect((timesMs[1]! - timesMs[0]!) / 1_000).toBeWithin(seconds - 1.5, seconds + 1.5);
});

test.each([["lost", brokenConnection], ["only spaces", () => new Response("  ")]])(
  "an upload succeeds although the response to its completion is %s",
  async (_, lost) => {
    await using server = await startBucket();
    server.intercept = (method, key, { query, serve }) =>
      method === "POST" && query.has("uploadId") && !server.objects.has(key) ? (serve(), lost()) : undefined;
    await at(server).write("file", [twoPieces]);
    expect(server.objects.get("shop/file")!.byteLength).toBe(twoPieces.byteLength);
  },
);

test("an upload begins with rclone's name for the response", async () => {
  await using server = await startBucket();
  server.intercept = async (_, __, { query, serve }) =>
    query.has("uploads") ? new Response((await serve().text()).replaceAll("Result", "")) : undefined;
  await at(server).write("file", [twoPieces]);
  expect(server.objects.has("shop/file")).toBe(true);
});

test("an older file does not pass for a discarded upload", async () => {
  await using server = await startBucket();
  server.objects.set("shop/file", new Uint8Array(twoPieces.byteLength));
  server.intercept = (method, _, { query }) =>
    method === "POST" && query.has("uploadId") ? s3Error(404, "NoSuchUpload") : undefined;
  expect(await at(server).write("file", [twoPieces]).then(String, String)).toContain(
    "discarded the unfinished upload",
  );
});

test("a broken download continues, but never in another version of the file", async () => {
  await using server = await startBucket();
  const start = (): Response =>
    new Response("he", { status: 206, headers: { "content-range": "bytes 0-4/5" } });
  const read = (...responses: Response[]): Promise<string | null> => {
    server.intercept = () => responses.shift();
    return readText(at(server), "file").catch(String);
  };
  server.objects.set("shop/file", hello);
  expect(await read(start(), brokenConnection())).toBe("hello");
  expect(await read(start(), new Response("hello"))).toBe("hello");
  expect(await read(start(), new Response("world", { headers: { etag: "2" } }))).toContain(
    "replaced or cut short",
  );
  expect(await read(start(), s3Error(416, "InvalidRange"))).toContain("replaced or cut short");
});

test("a part of a listing does not pass for all of it", async () => {
  await using server = await startBucket();
  server.objects.set("shop/a", hello).set("shop/b", hello);
  const start = "<ListBucketResult><Contents><Key>shop/a</Key></Contents>";
  const responses = [new Response(start)];
  server.intercept = () => responses.shift();
  expect(await at(server).list("")).toEqual(["a", "b"]);
  responses.push(new Response(`${start}<IsTruncated>true</IsTruncated></ListBucketResult>`));
  expect(await at(server).list("").catch(String)).toContain("only a part of the list");
});

test.each([
  ["an element", () => s3Error(400, "AuthorizationHeaderMalformed", "<Region>north</Region>")],
  [
    "a message",
    () => new Response("<Error><Message>expecting &#39;north&#39;</Message></Error>", { status: 400 }),
  ],
  ["a header", () => new Response("", { status: 403, headers: { "x-amz-bucket-region": "north" } })],
])(
  "concurrent requests adopt the region in %s, the server's time and a renewed token",
  async (_, wrongRegion) => {
    await using server = await startBucket();
    let sessionToken = "old";
    server.intercept = (_, __, { headers }) => {
      if (!headers.get("authorization")!.includes("/north/s3/")) return wrongRegion();
      if (!headers.get("x-amz-date")!.startsWith("20010203T04")) {
        return s3Error(403, "RequestTimeTooSkewed", "<ServerTime>2001-02-03T04:05:06Z</ServerTime>");
      }
      sessionToken = "new";
      return headers.get("x-amz-security-token") === "new" ? undefined : s3Error(400, "ExpiredToken");
    };
    const bucket = at(server, () => ({ ...credentials, sessionToken }));
    await Promise.all(["a", "b"].map((file) => bucket.write(file, [hello])));
    expect(server.objects.size).toBe(2);
  },
);

test("a malformed session token is not quoted", async () => {
  await using server = await startBucket();
  const message = await at(server, () => ({ ...credentials, sessionToken: "hunter\n2" })).list("").catch(
    String,
  );
  expect(message).toContain("one line");
  expect(message).not.toContain("hunter");
});

test("a versioned bucket causes a warning until a lifecycle rule frees its space", async () => {
  await using server = await startBucket();
  expect(await at(server).warnings()).toEqual([]);
  const warningsWith = (rule: string): Promise<string[]> => {
    server.intercept = (_, __, { query }) =>
      new Response(query.has("versioning") ? "<Status>Enabled</Status>" : `<Rule>${rule}</Rule>`);
    return at(server).warnings();
  };
  const rule = "<Status>Enabled</Status><Filter><Prefix>shop/</Prefix></Filter>" +
    "<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>";
  expect(await warningsWith(rule)).toEqual([]);
  const useless = [
    rule.replace("Enabled", "Disabled"),
    rule.replace("shop/", "logs/"),
    rule.replaceAll("VersionExpiration", "VersionTransition"),
    rule.replace("</NoncurrentDays>", "$&<NewerNoncurrentVersions>1</NewerNoncurrentVersions>"),
  ];
  for (const one of useless) {
    expect(await warningsWith(one)).toEqual([expect.stringContaining("versioned bucket")]);
  }
});

test("a removal reveals versioning to a key with few rights, and leaves the versions", async () => {
  await using server = await startBucket();
  const removals: string[] = [];
  server.intercept = (method, key, { query }) => {
    if (method !== "DELETE") return query.has("prefix") ? undefined : s3Error(403, "AccessDenied");
    removals.push(`${key}?${query}`);
    return new Response("", { headers: { "x-amz-delete-marker": "true", "x-amz-version-id": "1" } });
  };
  server.objects.set("shop/folder/a", hello).set("shop/folder/b", hello);
  const bucket = at(server);
  for (const name of ["gone", "folder/a", "folder/b", "folder"]) await bucket.remove(name);
  expect(removals).toEqual(["shop/folder/a?", "shop/folder/b?"]);
  expect(await bucket.warnings()).toEqual([expect.stringContaining("let the access key read")]);
});
