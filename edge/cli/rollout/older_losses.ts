/** Before 0.4.0, `carillon recover` says only in words that it has nothing to do. */
export function saysNothingIsLost(message: string): boolean {
  return message.includes("every group has a quorum");
}
