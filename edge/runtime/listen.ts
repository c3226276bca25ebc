/** Explains why a server could not listen, in the same words on every runtime. */
import type { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";

/** By Node's codes and Deno's names. Bun reports EAGAIN for an unknown host. */
const descriptions: Readonly<Record<string, string>> = {
  EADDRINUSE: "the port is in use",
  AddrInUse: "the port is in use",
  EADDRNOTAVAIL: "this machine has no such address",
  AddrNotAvailable: "this machine has no such address",
  ENOTFOUND: "the host name cannot be resolved",
  EAI_AGAIN: "the host name cannot be resolved",
  EAGAIN: "the host name cannot be resolved",
  EACCES: "permission denied",
};

export function cannotListen(
  { host, port }: { readonly host: string; readonly port: number },
  cause: unknown,
): CarillonError {
  const { code, name, message } = cause as Error & { readonly code?: string };
  const description = descriptions[code ?? ""] ?? descriptions[name] ?? message;
  const isInUse = code === "EADDRINUSE" || name === "AddrInUse";
  return errorFrom("config", {
    ...isInUse && { kind: "port-in-use" },
    action: `listen on ${host}:${port}`,
    text: description,
  }, { cause });
}
