/** Whether a log's group has deleted it, for commands that may address groups without a local replica. */
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { peerCall } from "../call/peers/operations.ts";
import { ready } from "../call/ready.ts";
import { type Homed, plainName } from "../machines/log/command.ts";
import { learns } from "../replica/replicas.ts";

export async function isDeleted(
  context: Context,
  { name, home }: Homed,
  options: CallOptions | undefined,
): Promise<boolean> {
  if (learns(context.orderer, home)) return context.replicas.log(home).machine.isDeleted(name);
  return await context.peers.call(deletedCall, [home], { name, home }, { what: finding(name), options });
}

const deletedCall = peerCall("log.deleted", async (context, { name, home }: Homed, options) => {
  const { replica, machine } = context.replicas.log(home);
  await ready(context, replica, options, finding(name));
  return machine.isDeleted(name);
});

function finding(stored: string): () => string {
  return () => `find log "${plainName(stored)}"`;
}
