/** The machines that a release is for, and how to recognise an executable for each. */
import { readFileSync } from "node:fs";

export const platforms = [
  "linux-x64",
  "linux-arm64",
  "linux-x64-musl",
  "linux-arm64-musl",
  "darwin-x64",
  "darwin-arm64",
  "windows-x64",
  "windows-arm64",
] as const;

export type Platform = typeof platforms[number];

/** The platform that an executable is for, read from its first bytes; null if it is for none of ours. */
export function platformOf(file: Buffer): Platform | null {
  const name = file.readUInt32BE(0) === 0x7f454c46
    ? elf(file)
    : file.readUInt32LE(0) === 0xfeedfacf
    ? `darwin-${{ 0x01000007: "x64", 0x0100000c: "arm64" }[file.readUInt32LE(4)]}`
    : file.toString("latin1", 0, 2) === "MZ"
    ? `windows-${{ 0x8664: "x64", 0xaa64: "arm64" }[file.readUInt16LE(file.readUInt32LE(60) + 4)]}`
    : "";
  return platforms.find((platform) => platform === name) ?? null;
}

/** The platform of this machine: that of the Bun that runs this. */
export function thisPlatform(): Platform | null {
  return platformOf(readFileSync(process.execPath));
}

/** The name of its loader tells for which C library a Linux executable is. */
function elf(file: Buffer): string {
  const processor = { 62: "x64", 183: "arm64" }[file.readUInt16LE(18)];
  const segments = Number(file.readBigUInt64LE(32));
  for (let left = file.readUInt16LE(56), at = segments; left > 0; left--, at += 56) {
    const loader = 3;
    if (file.readUInt32LE(at) !== loader) continue;
    const path = Number(file.readBigUInt64LE(at + 8));
    const musl = file.toString("latin1", path, path + 64).startsWith("/lib/ld-musl");
    return `linux-${processor}${musl ? "-musl" : ""}`;
  }
  return "";
}
