/** Refuses text that would become syntax in the scripts, Dockerfiles and manifests that embed it. */
import { refuse } from "../../config/read.ts";
import { printable, stringLiteral } from "../../util/escape.ts";
import type { Plan } from "./platform.ts";

const address = /^[\p{L}\p{N}_.:/@%~+=[\]-]*$/u;

export function checkPlainText({ nodes, image }: Pick<Plan, "nodes" | "image">): void {
  if (image !== null && !/^\w[\w.:/@[\]-]*$/.test(image)) {
    refuse(`the image ${stringLiteral(image)}: it must be a reference such as registry.example/carillon:1`);
  }
  for (const { name, link, http, region = "" } of nodes) {
    // ssh would take a leading dash for an option.
    const odd = [link, http].find((text) => !address.test(text) || text.startsWith("-"));
    if (odd !== undefined) {
      refuse(
        `the address ${
          stringLiteral(odd)
        } of node "${name}": use a DNS name or an IP address, and percent-encode a path`,
      );
    }
    if (printable(region) !== region) {
      refuse(`the region ${stringLiteral(region)}: remove its control characters`);
    }
  }
}
