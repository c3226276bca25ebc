/**
 * What `carillon start` does once the cluster has removed its node. It exits with a code of its own, which systemd can
 * exclude from restarts. Container platforms restart after any exit, so there the process can wait instead.
 *
 * Exiting with 0 and restarting only on failure would not work: StatefulSets lack that policy, Docker ignores it after a reboot,
 * and Fly gives up after ten failures.
 */
import { CarillonError } from "../../../core/errors.ts";
import { loadTls, waitingAddress } from "../../config.ts";
import { problemDocument } from "../../formats/problems.ts";
import { canListen } from "../../runtime/interfaces.ts";
import { type Call, exits } from "../command.ts";
import { sourcesOf } from "./settings.ts";

/** Resolves to the exit code. The node must be closed. `reason` is the error that reported the removal. */
export async function afterRemoval(call: Call, reason: CarillonError): Promise<number> {
  const sources = await sourcesOf(call);
  const address = waitingAddress(sources);
  if (address === null) throw reason;
  // Loaded lazily, so that a node without TLS starts faster.
  const { ServedCertificate } = await import("../../node/ports/served_certificate.ts");
  const certificate = await ServedCertificate.load(loadTls(sources));
  const stopped = new Promise<number>((resolve) => {
    call.system.onSignals((name) => resolve(name === "SIGINT" ? exits.interrupted : exits.fine));
    if (call.on("stop-with-input")) call.system.onInputEnd(() => resolve(exits.fine));
  });
  const server = await call.runtime.serveHttp({
    ...canListen(address),
    ...certificate && { tls: certificate.current.pair },
  }, respond);
  await call.output.note(
    `${reason.message}. This process stays idle until its container or machine is deleted`,
  );
  const code = await stopped;
  await server.close();
  return code;
}

/** The liveness probe must pass, or Kubernetes restarts the pod. Clients try another node. */
function respond(request: Request): Response {
  if (/\/livez(\?|$)/.test(request.url)) return new Response("ok\n");
  const error = new CarillonError(
    "closed",
    "Cannot serve: the cluster has removed this node; use another one",
  );
  return Response.json(problemDocument(error), {
    status: 503,
    headers: { "content-type": "application/problem+json" },
  });
}
