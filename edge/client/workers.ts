/** What a page downloads with its first take or worker. */
export { consume, work } from "../../services/queue/worker.ts";
export { RemoteLeases } from "./leases.ts";
