/** Outdated, faulty and lost directories with a real node, through the platforms' stand-ins. Kubernetes has them in its own test. */
import { join } from "node:path";
import { unlessEngine } from "../../../containers/available.ts";
import { Machine, withMachine } from "../deploy/machine.ts";
import { Operator } from "../deploy/operator.ts";
import { expectShareable } from "./shared_directory.ts";

const standIns = join(import.meta.dir, "../deploy");
const programs = {
  fly: `exec ${process.execPath} ${standIns}/fly.ts "$@"`,
  systemctl: `exec sh ${standIns}/systemctl.sh "$@"`,
  journalctl: 'tail -n "$4" "/var/log/carillon-${2#*@}.log"',
};

for (
  const [platform, node] of Object.entries({
    systemd: "localhost",
    docker: "localhost",
    compose: "a",
    fly: "a",
  })
) {
  const register = ["docker", "compose"].includes(platform) ? unlessEngine(withMachine) : withMachine;
  register(`${platform}: a team shares a deployment, and rebuilds its directory`, async () => {
    await using machine = await Machine.make();
    for (const [name, text] of Object.entries(programs)) {
      machine.write(`/usr/local/bin/${name}`, `#!/bin/sh\n${text}\n`, 0o755);
    }
    const operator = new Operator(machine, platform);
    await operator.install(`--name c --nodes ${node} --regions fra`);
    await expectShareable(operator, platform, `--via ${node}`);
  }, 600_000);
}
