/** The worker of a search, whose results also have the hits of their seed. */
import process from "node:process";
import "../search/worker.ts";
import { takeHits } from "./probe.ts";

const send = process.send!.bind(process);
process.send = (result: object): boolean => send({ ...result, hits: takeHits() });
