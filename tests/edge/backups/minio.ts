/** A real S3 server on loopback: MinIO, which .ci/install.sh installs. */
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { AwsV4Signer } from "aws4fetch";
import { directly } from "#runtime";
import type { PemPair } from "../../../edge/runtime.ts";
import { freePorts } from "../../harness/ports.ts";
import { needs, type Test } from "../../harness/prerequisite.ts";
import { until } from "../../harness/until.ts";
import { credentials } from "./bucket.ts";

export const minioProgram: string = join(import.meta.dir, "../../../.programs/minio");

export const hasMinio: boolean = existsSync(minioProgram);
export const withMinio: Test = needs("MinIO", hasMinio);

export interface Minio extends AsyncDisposable {
  readonly url: string;
  /** Sends a signed request, and returns the body of the response. */
  request(
    method: string,
    path: string,
    more?: { readonly body?: string; readonly headers?: Record<string, string>; readonly service?: string },
  ): Promise<string>;
}

/** It has the bucket `backups`, and stores its objects in `folder`/data. */
export async function startMinio(
  folder: string,
  tls?: PemPair & { readonly ca: string },
  region?: string,
): Promise<Minio> {
  const [port] = await freePorts(1);
  const url = `${tls ? "https" : "http"}://127.0.0.1:${port}`;
  const certs = join(folder, "certs");
  mkdirSync(certs, { recursive: true });
  if (tls) writeFileSync(join(certs, "public.crt"), tls.cert);
  if (tls) writeFileSync(join(certs, "private.key"), tls.key);
  const child = Bun.spawn(
    [
      minioProgram,
      "server",
      join(folder, "data"),
      "--address",
      `127.0.0.1:${port}`,
      "--certs-dir",
      certs,
      "--quiet",
    ],
    {
      stdio: ["ignore", "ignore", "ignore"],
      env: {
        HOME: folder,
        ...region && { MINIO_SITE_REGION: region },
        MINIO_ROOT_USER: credentials.accessKeyId,
        MINIO_ROOT_PASSWORD: credentials.secretAccessKey,
        // It must neither open a second port nor look for a newer release.
        MINIO_BROWSER: "off",
        MINIO_UPDATE: "off",
      },
    },
  );
  const minio: Minio = {
    url,
    async request(method, path, more = {}) {
      const { headers } = await new AwsV4Signer({
        ...credentials,
        service: "s3",
        method,
        url: url + path,
        ...region && { region },
        ...more,
      })
        .sign();
      const response = await fetch(url + path, {
        method,
        headers,
        body: more.body ?? null,
        ...directly(),
        ...tls && { tls: { ca: tls.ca } },
      });
      if (!response.ok) throw new Error(await response.text());
      return await response.text();
    },
    async [Symbol.asyncDispose]() {
      child.kill("SIGKILL");
      await child.exited;
    },
  };
  try {
    await until("MinIO has a bucket", () => minio.request("PUT", "/backups").then(() => true, () => false));
  } catch (error) {
    await minio[Symbol.asyncDispose]();
    throw error;
  }
  return minio;
}
