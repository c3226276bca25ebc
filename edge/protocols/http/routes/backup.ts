/** /v1/backup: all keys and logs as they are at one position. */
import { toBackUp } from "../../../security/access/intents.ts";
import { backupType } from "../../../storage/backup/blocks.ts";
import type { RouteCall, ServerContext } from "../context.ts";
import { flagParameter, readOptions } from "../params.ts";
import type { Reply } from "../reply.ts";
import { authorize } from "../sessions.ts";
import { streamFor, streamReply } from "../streams/streams.ts";

export function addBackupRoutes(server: ServerContext): void {
  server.add("GET", "/v1/backup", backup);
}

async function backup({ server, request, query, service }: RouteCall): Promise<Reply> {
  const options = readOptions(request, query, server.limits);
  const partial = flagParameter(query, "partial");
  authorize(request, toBackUp.needs);
  const type = { "content-type": backupType };
  if (request.method === "HEAD") return { status: 200, headers: type };
  const file = await service.backup({ ...options, partial, signal: request.signal });
  try {
    const { headers, ...reply } = await streamReply({
      ...streamFor(server, request),
      // The backup format allows NDJSON heartbeats between blocks, and a problem document after them.
      format: "ndjson",
      position: file.position,
      open: () => file.chunks(),
    });
    return {
      ...reply,
      headers: { ...headers, ...type, ...file.isPartial && { "carillon-partial": "true" } },
    };
  } catch (error) {
    file.close();
    throw error;
  }
}
