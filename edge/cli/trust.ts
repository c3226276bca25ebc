/** The CA that a command trusts: `--ca`, CARILLON_CA, or the setting `tls.ca`, in that order. */
import { CarillonError } from "../../core/errors.ts";
import type { Call } from "./command.ts";

/** Whether an address without a scheme means https://. */
export function prefersTls(call: Call): boolean {
  const { CARILLON_CA, CARILLON_TLS_CERT } = call.environment;
  return Boolean(call.text("ca") || CARILLON_CA || CARILLON_TLS_CERT);
}

/** Returns PEM, or undefined for the runtime's CAs. Nothing is read unless a URL needs it. Throws `config`. */
export async function authoritiesOf(call: Call, urls: readonly string[]): Promise<string | undefined> {
  if (!urls.some((url) => /^https:/i.test(url))) return undefined;
  const [flag, variable] = [call.text("ca"), call.environment.CARILLON_CA || undefined];
  const name = flag !== undefined ? "--ca" : variable !== undefined ? "CARILLON_CA" : "tls.ca";
  const source = flag ?? variable ?? await configured(call);
  return source === undefined
    ? undefined
    : await (await import("../security/tls/load.ts")).loadAuthorities(source, name);
}

async function configured(call: Call): Promise<string | undefined> {
  const [{ loadTls }, { sourcesOf }] = await Promise.all([
    import("../config.ts"),
    import("./node/settings.ts"),
  ]);
  try {
    return loadTls(await sourcesOf(call)).ca;
  } catch (error) {
    // A client does not depend on a node's configuration, which its user may not be allowed to read.
    if (!(error instanceof CarillonError)) throw error;
    return call.environment.CARILLON_TLS_CA || undefined;
  }
}
