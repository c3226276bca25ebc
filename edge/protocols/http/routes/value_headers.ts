/**
 * Headers for a response whose body is a stored value: its content type, and protection against values that a browser
 * would run with the rights of this origin, or let pages of other origins run.
 */

/** Content types that may hold scripts, or act on a page that loads them. */
const active = /html|xml|xsl|multipart|svg|script|css|pdf/i;
/** Types that any page can load and then inspect: `<script src=…>` sends no `Origin`. */
const loadable = /script|css/i;

export function valueHeaders(type: string): Record<string, string> {
  // The embedded API accepts types that cannot be sent in a header.
  const headers: Record<string, string> = {
    "content-type": type === "" || !/^[\x20-\x7e]+$/.test(type) ? "application/octet-stream" : type,
  };
  if (active.test(type)) {
    headers["content-security-policy"] = "sandbox";
    // Pages in `listen.origins` load it with the attribute `crossorigin`, and so with their `Origin`.
    if (loadable.test(type)) headers["cross-origin-resource-policy"] = "same-origin";
  }
  return headers;
}
