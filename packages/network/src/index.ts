/** Authenticated connections between hosts, built on libp2p and Noise. See ../README.md. */
export * from './messages.ts';
export type * from './network.ts';
export {
  groupByPeer,
  hostOfAddress,
  parseAddress,
  parsePeerId,
  peerOfAddress,
  peerOfPublicKey,
  publicKeyOfPeer,
} from './addresses.ts';
export { fingerprintOf, generateClusterKey, loadClusterKey, parseClusterKey, saveClusterKey } from './cluster-key.ts';
export type { ClusterKey } from './cluster-key.ts';
export type { RejectedHost } from './cluster-noise.ts';
export { certify, encodeHostKey, loadHostKey } from './credentials.ts';
export type { Credentials } from './credentials.ts';
export type { Traffic } from './frames.ts';
export type { IdentityClone } from './clones.ts';
export { createIdentity, loadIdentity, saveIdentity } from './identity.ts';
export type { Identity } from './identity.ts';
export { redeemTicket } from './join-exchange.ts';
export type { JoinHandler, JoinRefusal } from './join-messages.ts';
export { createJoinTickets, roleOfTicket } from './join-tickets.ts';
export { encodeJoinToken, parseJoinToken } from './join-token.ts';
export type { JoinToken } from './join-token.ts';
export { createLibp2pNetwork } from './libp2p-network.ts';
export type { Libp2pNetwork, NetworkDeps } from './libp2p-network.ts';
export { addressesForNewHosts } from './own-addresses.ts';
export { networkDefaults } from './network-options.ts';
export type { NetworkOptions } from './network-options.ts';
