/** Lets a test search a page for a phrase, wherever its lines break. */
import { wrapMarkdown } from "../../tools/markdown.ts";

/** The page with each paragraph and list item on one line. */
export function unwrapped(page: string): string {
  return wrapMarkdown(page, Infinity);
}
