/**
 * The packet protection that a connection needs: sealing, opening and key updates. `packet.ts` implements it.
 */
export interface PacketProtection {
  /** Bytes a packet has besides its payload. */
  readonly overheadBytes: number;
  /**
   * Returns the packet: header, protected packet number, sealed payload. Packet numbers must increase
   * throughout a connection, also across key updates.
   */
  seal(packetNumber: number, payload: Uint8Array): Uint8Array;
  /**
   * Null for a packet that is damaged, replayed, too old or not from the peer. It changes nothing but the
   * count of failures.
   */
  open(packet: Uint8Array): { readonly packetNumber: number; readonly payload: Uint8Array } | null;
  /** Starts a key update, which the peer follows. False if the previous update is not confirmed yet. */
  update(): boolean;
  /** The peer has shown that it has opened a packet sealed with the current key. */
  readonly confirmed: boolean;
  /** Packets that could not be opened. At a limit the connection ends. */
  readonly failures: number;
}
