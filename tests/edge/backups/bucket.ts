/** A stand-in for an S3 server with one bucket, whose requests a test can fail or delay. */
import { type Server, startServer } from "../../harness/server.ts";

export interface FakeBucket extends Server {
  readonly objects: Map<string, Uint8Array>;
  /** Runs before each request. A response replaces the normal one. */
  intercept: (
    method: string,
    key: string,
    exchange: Exchange,
  ) => Response | undefined | Promise<Response | undefined>;
}

export interface Exchange {
  readonly query: URLSearchParams;
  readonly headers: Headers;
  readonly body: Uint8Array;
  /** Carries the request out, and returns the normal response. */
  readonly serve: () => Response;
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

export function s3Error(status: number, code: string, more: string = ""): Response {
  return new Response(`<Error><Code>${code}</Code><Message>as tested</Message>${more}</Error>`, { status });
}

export async function startBucket(): Promise<FakeBucket> {
  const objects = new Map<string, Uint8Array>();
  const uploads = new Map<string, Uint8Array[]>();
  let uploadsBegun = 0;
  const server = await startServer(async (request) => {
    const { method, headers } = request;
    const { pathname, searchParams: query } = new URL(request.url);
    const key = decodeURIComponent(pathname.replace(/^\/[^/]*\//, ""));
    const body = new Uint8Array(await request.arrayBuffer());
    const serve = (): Response => {
      if (key === "") return listing(objects, query);
      if (method === "GET") {
        return objects.has(key) ? ranged(objects.get(key)!, headers) : s3Error(404, "NoSuchKey");
      }
      if (query.has("uploads")) {
        uploads.set(String(++uploadsBegun), []);
        return new Response(
          `<InitiateMultipartUploadResult><UploadId>${uploadsBegun}</UploadId></InitiateMultipartUploadResult>`,
        );
      }
      if (query.has("uploadId")) return upload(query.get("uploadId")!);
      if (method === "PUT") objects.set(key, body);
      else objects.delete(key);
      return new Response("");
    };
    const upload = (id: string): Response => {
      const pieces = uploads.get(id);
      if (pieces === undefined) return s3Error(404, "NoSuchUpload");
      if (method === "PUT") pieces[Number(query.get("partNumber")) - 1] = body;
      else uploads.delete(id);
      if (method === "POST") objects.set(key, new Uint8Array(Buffer.concat(pieces)));
      return new Response(method === "POST" ? "<CompleteMultipartUploadResult/>" : "");
    };
    return await bucket.intercept(method, key, { query, headers, body, serve }) ?? serve();
  });
  const bucket: FakeBucket = { ...server, objects, intercept: () => undefined };
  return bucket;
}

function ranged(object: Uint8Array, headers: Headers): Response {
  const [from = 0, to = Infinity] = headers.get("range")?.match(/\d+/g)?.map(Number) ?? [];
  const piece = object.slice(from, to + 1);
  if (piece.byteLength === 0) return s3Error(416, "InvalidRange");
  const range = `bytes ${from}-${from + piece.byteLength - 1}/${object.byteLength}`;
  return new Response(piece, { status: 206, headers: { "content-range": range } });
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
