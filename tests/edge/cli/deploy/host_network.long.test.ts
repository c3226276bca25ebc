/** `docker run --network host IMAGE dev`, on an isolated machine that looks like such a container. */
import { expect } from "bun:test";
import { readyFileVariable } from "../../../../edge/cli/node/in_image.ts";
import { fromSource } from "../../../harness/program.ts";
import { Machine, withMachine } from "./machine.ts";

withMachine("on the host's network, dev stays on the loopback address, and needs no token", async () => {
  await using machine = await Machine.make();
  const { stdout, stderr } = await machine.run(
    `touch /.dockerenv; ip link add docker0 type bridge
    ${fromSource.join(" ")} dev --ndjson > printed 2>&1 &
    for try in $(seq 600); do [ -s printed ] && break; sleep 0.1; done
    for host in 127.0.0.1 10.99.0.1; do curl -so /dev/null -w '%{http_code} ' -X PUT -d v $host:4100/v1/kv/k; done`,
    { directory: "/tmp", env: { [readyFileVariable]: "/tmp/ready" } },
  );
  expect(stdout, stderr).toBe("201 000 ");
}, 120_000);
