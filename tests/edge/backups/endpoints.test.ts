/** Endpoints as the providers' dashboards show them. No request leaves the process. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { runtime } from "#runtime";
import { type Location, parseLocation, withFormer } from "../../../edge/backups/destinations/location.ts";
import { openDestination } from "../../../edge/backups/destinations/open.ts";
import type { Runtime } from "../../../edge/runtime.ts";
import { runProgram } from "../../harness/program.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { awsVariables, credentials, s3Error, startBucket } from "./bucket.ts";

onVirtualTime();
const at = (endpoint: string): Location =>
  parseLocation("s3://backups/shop", { endpoint, endpointName: "endpoint" });

/** The URL and the signing region of a request for the file `f`. */
async function requestTo(location: Location): Promise<string[]> {
  const seen: string[] = [];
  const request: Runtime["request"] = (url, { headers }) => {
    seen.push(url, new Headers(headers).get("authorization")!.split("/")[2]!);
    return Promise.resolve(new Response(""));
  };
  const offline = { clock: runtime.clock, request } as Runtime;
  await openDestination(location, { runtime: offline, credentials: () => credentials }).write("f", []);
  return seen;
}

test.each([
  ["s3.eu-central-1.amazonaws.com", "eu-central-1"],
  ["s3.us-west-004.backblazeb2.com", "us-west-004"],
  ["0123456789abcdef.eu.r2.cloudflarestorage.com", "auto"],
  ["s3.fr-par.scw.cloud", "fr-par"],
  ["s3.eu-central-2.wasabisys.com", "eu-central-2"],
  ["s3.wasabisys.com", "us-east-1"],
  ["s3.gra.io.cloud.ovh.net", "gra"],
  ["fsn1.your-objectstorage.com", "fsn1"],
  ["sos-ch-gva-2.exo.io", "ch-gva-2"],
  ["fra1.digitaloceanspaces.com", "us-east-1"],
])("%s is signed for %s, with or without the bucket", async (host, region) => {
  for (const endpoint of [host, `https://${host} `, `https://${host}/backups/`, `${host}/backups/shop`]) {
    expect(await requestTo(at(endpoint))).toEqual([`https://${host}/backups/shop/f`, region]);
  }
  for (const endpoint of [`https://backups.${host}`, `https://{bucket}.${host}`, `backups.${host}/shop/`]) {
    expect(await requestTo(at(endpoint))).toEqual([`https://backups.${host}/shop/f`, region]);
  }
});

test.each([
  ["https://s3.example/backups", 2],
  ["https://s3.example/backups/shop", 2],
  ["https://backups.s3.fr-par.scw.cloud", 2],
  ["https://backups.example", 1],
  ["https://gateway.example/backups/v1/s3", 1],
])("with %s, a reader also looks where release 0.2.0 has written", async (endpoint, places) => {
  const locations = withFormer(at(endpoint));
  expect(locations).toHaveLength(places);
  expect((await requestTo(locations.at(-1)!))[0]).toBe(`${endpoint}/backups/shop/f`);
});

test("that place causes a warning if it has backups, and no error if it is forbidden", async () => {
  await using server = await startBucket();
  const location = at(`${server.url}/backups`);
  const [given, current, former] = [location, ...withFormer(location)]
    .map((one) => openDestination(one, { runtime, credentials: () => credentials }));
  expect(await given!.warnings()).toEqual([]);
  server.objects.set("backups/shop/old/part.json", new Uint8Array(1));
  expect(await given!.warnings()).toEqual([expect.stringContaining("in s3://backups/backups/shop,")]);
  server.intercept = () => s3Error(403, "AccessDenied");
  expect(await former!.list("")).toEqual([]);
  expect(await current!.list("").catch(String)).toContain("AccessDenied");
});

test("a backup that release 0.2.0 has stored there is read with the same location and endpoint", async () => {
  await using server = await startBucket();
  const fixture = join(import.meta.dir, "../../data/scheduled-backup");
  for (const file of new Bun.Glob("*/*/*").scanSync(fixture)) {
    server.objects.set(`backups/local/${file}`, new Uint8Array(readFileSync(join(fixture, file))));
  }
  const flags = ["--endpoint", `${server.url}/backups`, "--identity", join(fixture, "test.key")];
  expect(await runProgram(["backup", "inspect", "s3://backups/{region}", ...flags], { env: awsVariables }))
    .toMatchObject({ code: 0 });
});

test.each(["arn:aws:s3:::backups", "s3:/backups"])("%s is not taken for a directory", (text) => {
  expect(() => parseLocation(text, { endpointName: "endpoint" })).toThrow("s3://BUCKET/PREFIX");
});
