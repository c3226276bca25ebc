/** carillon upgrade hold and finish. */
import { errorFrom } from "../../../core/reasons.ts";
import { baseLevel, currentLevel } from "../../../services/call/levels/command_levels.ts";
import { holdMarker } from "../../node/disk/markers.ts";
import { isDirectory, joinPath, makeReadable } from "../../runtime/system.ts";
import { peek, superblockFile } from "../../storage/journal/superblock.ts";
import { version } from "../../version.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export async function hold(call: Call): Promise<number> {
  const { output, runtime } = call;
  const [path] = call.operands as [string];
  if (!await isDirectory(path)) call.fail(`there is no directory ${path}`);
  const disk = await runtime.openDisk(path);
  const names = await disk.list();
  if (!names.includes(superblockFile)) call.fail(`${path} is no data directory; name the node's node.data`);
  const { level = 0 } = (await peek({ disk, crc32: runtime.crc32 }, names)).state;
  if (level !== baseLevel) {
    const why = level < baseLevel
      ? `does not have command level ${baseLevel} yet; first upgrade all nodes to 0.5.0, and finish that upgrade`
      : `already has command level ${level}, the newest of this executable`;
    throw errorFrom("config", {
      action: "hold the upgrade",
      text: `${path} ${why}`,
      remark: ". Nothing was changed",
    });
  }
  await holdMarker.set(disk, level);
  // The node may run as another user.
  await makeReadable(joinPath(path, holdMarker.file(level)));
  if (output.format !== "text") await output.json({ heldLevel: level });
  else {await output.line(
      `From its next start, this node holds command level ${level}, until: carillon upgrade finish`,
    );}
  return exits.fine;
}

export function finish(call: Call): Promise<number> {
  const lost = call.text("lost")?.split(",").map((name) => name.trim());
  return withNode(call, async ({ admin }) => {
    const result = await admin.finishUpgrade({ ...timeoutOf(call), ...lost && { lost } });
    if (result.commandLevel < currentLevel) {
      throw errorFrom("check-failed", {
        action: `finish the upgrade to ${version}`,
        text:
          `this node runs an earlier release, whose command level ${result.commandLevel} the cluster has now`,
        remark: ". Upgrade all nodes, and repeat this command",
      });
    }
    if (call.output.format !== "text") await call.output.json(result);
    else {await call.output.line(
        `The upgrade is finished: the cluster has command level ${result.commandLevel}`,
      );}
    return exits.fine;
  });
}
