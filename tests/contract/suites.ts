/** The suites every runtime has to pass, in the order they run. One line each. */
import type { Runtime } from "../../edge/runtime.ts";
import { addresses } from "./addresses.ts";
import { carillon } from "./carillon.ts";
import { http2Upgrade } from "./http2_upgrade.ts";
import { httpClients } from "./http_clients.ts";
import { httpResponses } from "./http_responses.ts";
import { client } from "./client.ts";
import { clock } from "./clock.ts";
import { core } from "./core.ts";
import { datagrams } from "./datagrams.ts";
import { disk } from "./disk.ts";
import { forwarding } from "./forwarding.ts";
import { gateways } from "./gateways.ts";
import { http } from "./http.ts";
import { httpClosing } from "./http_closing.ts";
import { httpHeads } from "./http_heads.ts";
import { jobs } from "./jobs.ts";
import { joins } from "./joins.ts";
import { joinTokens } from "./join_tokens.ts";
import { jwts } from "./jwts.ts";
import { keyFiles } from "./key_files.ts";
import { lengths } from "./lengths.ts";
import { links } from "./links.ts";
import { node } from "./node.ts";
import { noise } from "./noise.ts";
import { once } from "./once.ts";
import { paths } from "./paths.ts";
import { resets } from "./resets.ts";
import { rpcClosing } from "./rpc_closing.ts";
import { services } from "./services.ts";
import { stalls } from "./stalls.ts";
import { streams } from "./streams.ts";
import { tls } from "./tls.ts";
import { tlsClients } from "./tls_clients.ts";

/** Registers its tests; called once per run, with the runtime it runs on. */
export type Suite = (runtime: Runtime) => void;

export const suites: readonly Suite[] = [
  core,
  clock,
  disk,
  http,
  paths,
  httpClosing,
  httpHeads,
  stalls,
  streams,
  datagrams,
  noise,
  keyFiles,
  joinTokens,
  links,
  addresses,
  node,
  services,
  joins,
  forwarding,
  carillon,
  once,
  jobs,
  httpClients,
  httpResponses,
  http2Upgrade,
  gateways,
  lengths,
  resets,
  rpcClosing,
  jwts,
  client,
  tls,
  tlsClients,
];
