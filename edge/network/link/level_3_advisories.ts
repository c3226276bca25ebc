/**
 * 0.2.0 cannot decode advisories. Below command level 4, they travel as checkpoint messages about names that no replica can
 * have. That form is understood at every level, because nodes learn of a level at different times.
 */
import { type Advisory, asIndex, type DiskState } from "../../../core/advisory.ts";
import type { Message, Offer, Seek } from "../../../core/message.ts";
import { start } from "../../../core/position.ts";

const pingName = "requests:1";
const diskName = /^disk:(room|full|over):([\d,]*)$/;
const indexName = /^keys:(\d+)$/;
const erasureName = /^(erase|erasing):(\d+):(\d+)$/;
const dataName = /^holds:(\d+):(\d+)$/;

export function toLevel3(advisory: Advisory): Seek | Offer {
  const seek = (replica: string): Seek => ({ kind: "seek", request: 0, replica });
  switch (advisory.topic) {
    case "disk":
      return seek(`disk:${advisory.room}:${advisory.stopped}`);
    case "index":
      return seek(`keys:${advisory.limitBytes}`);
    case "memory":
      return toLevel3(asIndex(advisory));
    case "data":
      return seek(`holds:${advisory.group}:${advisory.bytes}`);
    // Its sender waits for level 4, which the link may learn slightly later.
    case "erase":
    case "erasing":
      return seek(`${advisory.topic}:${advisory.group}:${advisory.upTo}`);
    case "ping":
      return seek(pingName);
    case "pong":
      return { kind: "offer", request: 0, replica: pingName, position: start, bytes: 1 };
  }
}

/** Returns other messages unchanged. */
export function fromLevel3(message: Message): Message {
  const kind = "advisory";
  if (message.kind === "offer" && message.replica === pingName) return { kind, topic: "pong" };
  if (message.kind !== "seek") return message;
  const { replica } = message;
  if (replica === pingName) return { kind, topic: "ping" };
  const disk = diskName.exec(replica);
  if (disk !== null) {
    const stopped = disk[2] === "" ? [] : disk[2]!.split(",").map(Number);
    return { kind, topic: "disk", room: disk[1] as DiskState["room"], stopped };
  }
  const index = indexName.exec(replica);
  if (index !== null) return { kind, topic: "index", limitBytes: Number(index[1]) };
  const erasure = erasureName.exec(replica);
  if (erasure !== null) {
    return {
      kind,
      topic: erasure[1] as "erase" | "erasing",
      group: Number(erasure[2]),
      upTo: Number(erasure[3]),
    };
  }
  const data = dataName.exec(replica);
  return data === null ? message : { kind, topic: "data", group: Number(data[1]), bytes: Number(data[2]) };
}
