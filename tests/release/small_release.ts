/** A release for the installers, whose programs are shell scripts. */
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { tarGz, zip } from "../../tools/release/archives.ts";

/** Creates it in the new directory `path`. By default each program prints its platform. */
export function smallRelease(
  path: string,
  program: (platform: string) => string = (platform) => `echo 1.2.3-${platform}`,
): string {
  mkdirSync(path);
  const unix = ["linux-x64", "linux-arm64", "linux-x64-musl", "darwin-x64", "darwin-arm64"];
  const sums = [...unix, "windows-x64", "windows-arm64"].map(
    (platform) => {
      const isUnix = unix.includes(platform);
      const name = `carillon-${platform}.${isUnix ? "tar.gz" : "zip"}`;
      const bytes = (isUnix ? tarGz : zip)([{
        path: `carillon-${platform}/carillon${isUnix ? "" : ".exe"}`,
        bytes: new TextEncoder().encode(`#!/bin/sh\n${program(platform)}\n`),
        executable: true,
      }]);
      writeFileSync(join(path, name), bytes);
      return `${createHash("sha256").update(bytes).digest("hex")}  ${name}\n`;
    },
  );
  writeFileSync(join(path, "SHA256SUMS"), sums.join(""));
  return path;
}

/** Serves it under /v1. Like an object store, the server does not merge slashes. */
export function serveRelease(path: string): Bun.Server<undefined> {
  return Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch(request): Response {
      const name = readdirSync(path).find((name) => request.url.endsWith(`/v1/${name}`));
      if (name === undefined) return new Response("<h1>A long page</h1>", { status: 404 });
      return new Response(Bun.file(join(path, name)));
    },
  });
}
