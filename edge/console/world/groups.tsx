/** The coordinator and acceptors of each group. */
import type { JSX } from "preact";
import { isAlive } from "../api/cluster.ts";
import type { Group, Node } from "../api/scope.ts";

export function Groups(
  { groups, nodes }: { readonly groups: readonly Group[]; readonly nodes: readonly Node[] },
): JSX.Element {
  return (
    <table>
      <thead>
        <tr>
          <th>group</th>
          <th>coordinator</th>
          <th>acceptors</th>
        </tr>
      </thead>
      <tbody>
        {groups.map((group) => (
          <tr key={group.name} class={isAlive(group, nodes) ? "" : "broken"}>
            <th>{group.name}</th>
            <td>{isAlive(group, nodes) ? group.coordinator : "none"}</td>
            <td>{group.acceptors.join(", ")}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
