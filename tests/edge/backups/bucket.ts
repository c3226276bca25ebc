/** A stand-in for an S3 server with one bucket and small objects, whose requests a test can fail or delay. */
import { type Server, startServer } from "../../harness/server.ts";

export interface FakeBucket extends Server {
  readonly objects: Map<string, Uint8Array>;
  /** Runs before each request. A response replaces the normal one. */
  intercept: (method: string, key: string) => Response | undefined | Promise<Response | undefined>;
}

export const credentials = { accessKeyId: "tester", secretAccessKey: "not-a-real-secret" };
export const awsVariables = {
  AWS_ACCESS_KEY_ID: credentials.accessKeyId,
  AWS_SECRET_ACCESS_KEY: credentials.secretAccessKey,
  // A developer's own must not reach the commands.
  AWS_SESSION_TOKEN: "",
  AWS_CA_BUNDLE: "",
  AWS_REGION: "",
};

export function s3Error(status: number, code: string): Response {
  return new Response(`<Error><Code>${code}</Code><Message>as tested</Message></Error>`, { status });
}

export async function startBucket(): Promise<FakeBucket> {
  const objects = new Map<string, Uint8Array>();
  const server = await startServer(async (request) => {
    const { pathname, searchParams } = new URL(request.url);
    const key = decodeURIComponent(pathname.replace(/^\/[^/]*\//, ""));
    const body = new Uint8Array(await request.arrayBuffer());
    const instead = await bucket.intercept(request.method, key);
    if (instead !== undefined) return instead;
    if (key === "") return listing(objects, searchParams);
    if (request.method === "GET") {
      return objects.has(key) ? new Response(objects.get(key)!.slice()) : s3Error(404, "NoSuchKey");
    }
    if (request.method === "PUT") objects.set(key, body);
    else objects.delete(key);
    return new Response("");
  });
  const bucket: FakeBucket = { ...server, objects, intercept: () => undefined };
  return bucket;
}

/** Its pages are short, so that clients must continue them. */
function listing(objects: ReadonlyMap<string, Uint8Array>, query: URLSearchParams): Response {
  const prefix = query.get("prefix") ?? "";
  const names = [...objects.keys()].filter((key) => key.startsWith(prefix))
    .map((key) => prefix + key.slice(prefix.length).replace(/\/.*/, "/"));
  const rest = [...new Set(names)].sort().filter((name) => name > (query.get("continuation-token") ?? ""));
  const page = rest.slice(0, 3);
  const items = page.map((name) =>
    name.endsWith("/")
      ? `<CommonPrefixes><Prefix>${name}</Prefix></CommonPrefixes>`
      : `<Contents><Key>${name}</Key><Size>${objects.get(name)!.byteLength}</Size></Contents>`
  );
  const next = rest.length > 3 ? `<NextContinuationToken>${page.at(-1)}</NextContinuationToken>` : "";
  return new Response(
    `<ListBucketResult><Prefix>${prefix}</Prefix>${next}${items.join("")}</ListBucketResult>`,
  );
}
