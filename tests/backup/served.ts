/**
 * A cluster behind a proxy to its first node, and the program pointed at that in a directory of its own. It runs in real
 * time unless the test is in a simulation. The node's responses are checked against the description of the API.
 */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseTopology, type TopologyInput } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import type { Services } from "../../services/services.ts";
import { ResponseCheck } from "../edge/protocols/http/described.ts";
import { Cluster } from "../harness/cluster.ts";
import { type Ended, fromSource, runProgram } from "../harness/program.ts";
import { testedBinary } from "../harness/tested_binary.ts";
import { startServer } from "../harness/server.ts";

export interface Served extends AsyncDisposable {
  readonly services: Services;
  readonly cluster: Cluster;
  readonly url: string;
  readonly directory: string;
  /** Sees every request first. `pass` has the node respond. */
  intercept: (request: Request, pass: (other?: Request) => Promise<Response>) => Promise<Response>;
  carillon(args: readonly string[], input?: string | Uint8Array): Promise<Ended>;
  /** Runs a bash script, in which `C` is the program. */
  shell(script: string): Promise<Ended>;
}

export async function serve(topology: TopologyInput = { nodes: [{ name: "n1" }] }): Promise<Served> {
  const cluster = await Cluster.start(withMeta(parseTopology(topology)), { simulation: false });
  await cluster.ready();
  const directory = await mkdtemp(join(tmpdir(), "carillon-served-"));
  const responses = new ResponseCheck();
  const answer = responses.around((request) => cluster.node(1).fetch(request));
  const server = await startServer(
    (request) => served.intercept(request, (other = request) => answer(other)),
  );
  const { url } = server;
  const options = { cwd: directory, env: { CARILLON_URL: url } };
  const program = (testedBinary ?? fromSource).map((word) => `'${word}'`).join(" ");
  const served: Served = {
    services: cluster.at(1),
    cluster,
    url,
    directory,
    intercept: (_, pass) => pass(),
    carillon: (args, input) => runProgram(args, { ...options, ...(input === undefined ? {} : { input }) }),
    shell: (script) =>
      runProgram([`C() { ${program} "$@"; }\n${script}`], {
        ...options,
        command: ["bash", "-e", "-o", "pipefail", "-c"],
      }),
    async [Symbol.asyncDispose]() {
      await server[Symbol.asyncDispose]();
      await cluster[Symbol.asyncDispose]();
      await rm(directory, { recursive: true, force: true });
      responses[Symbol.dispose]();
    },
  };
  return served;
}
