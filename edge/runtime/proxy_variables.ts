/** The environment variables with which `fetch` on Bun and Deno uses a proxy. */
import process from "node:process";

export const proxyVariables: readonly string[] = ["http_proxy", "https_proxy", "all_proxy"].flatMap((
  name,
) => [name, name.toUpperCase()]);

export function hasProxy(): boolean {
  return proxyVariables.some((name) => process.env[name]);
}
