/** The syntax of names. Pages download this file, so it imports nothing. */

/** Valid log names. */
export const logName = /^(?=.{1,128}$)[\w.-]+(?:\/[\w.-]+)*$/;
/** The consumer with which a restore holds back retention. */
export const restoreConsumer = "carillon-restore";
export const consumerName = /^[\w.-]{1,128}$/;
/** In a URL, a part of only dots would name another path. */
export const scheduleName = /^(?=.{1,128}$)(?!(?:.*\/)?\.+(?:\/|$))[\w.:-]+(?:\/[\w.:-]+)*$/;
