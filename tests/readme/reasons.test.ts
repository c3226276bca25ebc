// The reference lists the kinds of reasons that the code states. The compiler admits no kind outside these types.
import { expect, test } from "bun:test";
import { root } from "../../tools/deno.ts";
import { readTree } from "../tidy/sources.ts";

const { sources, pages } = readTree(root);
const types = sources.find(({ path }) => path === "core/reason_kinds.ts")!;
const page = pages.find(({ path }) => path === "docs/reference/reasons.md")!;
const product = sources.filter(({ path }) => /^(services|edge)\/(?!.*older_)/.test(path));

test.each([["Errors", "ErrorKind"], ["Pending changes", "PendingKind"], ["Stopping nodes", "StopKind"], [
  "Readiness",
  "NotReadyKind",
]])(
  "the section %s lists every %s, and each is in use",
  (title, type) => {
    const kinds = [...types.text.split(`type ${type} =`)[1]!.split(";")[0]!.match(/[\w-]+/g)!];
    const section = page.text.split(`\n## ${title}\n`)[1]!.split("\n## ")[0]!;
    const listed = section.match(/^\| `[^|]*/gm)!.join().match(/[\w-]+/g)!;
    expect(listed.toSorted()).toEqual(kinds.toSorted());
    expect(kinds.filter((kind) => !product.some(({ text }) => new RegExp(`kind(:| =) "${kind}"`).test(text))))
      .toEqual([]);
  },
);
