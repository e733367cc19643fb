/**
 * Everything between hosts. `create-swarm.ts` connects the parts.
 *   network, bulk  libp2p, and a thread with TLS connections for image data
 *   protocol       the encoding of messages
 *   membership     which peers exist, and to which this node connects
 *   inventory      which peer has which pieces
 *   images         records of images, and access to private ones
 *   scheduler      decides who sends which piece. `fetch-scheduler.ts` explains its terms
 *   transfer       performs these decisions, and serves pieces
 *   budget         the limit on reads from the origin: one host, the grantor, leases shares of it to the holders
 *   orders         commands of an operator for the whole cluster
 */
export { SwarmError } from './swarm-error.ts';
export type { SwarmErrorCode } from './swarm-error.ts';
export type * from './ports/network.ts';
export { createBulkNetwork } from './bulk/create-bulk-network.ts';
export type { BulkDeps, BulkFigures, BulkNetwork } from './bulk/create-bulk-network.ts';
export { bulkDefaults, bulkProtocols } from './bulk/bulk-options.ts';
export type { BulkMode, BulkOptions, ChosenBulkOptions } from './bulk/bulk-options.ts';
export {
  generateClusterKey,
  loadClusterKey,
  parseClusterKey,
  readClusterKey,
  saveClusterKey,
  encodeJoinToken,
  parseJoinToken,
} from './network/cluster-key.ts';
export type { ClusterKey, JoinToken } from './network/cluster-key.ts';
export { createIdentity, loadIdentity } from './network/identity.ts';
export type { Identity } from './network/identity.ts';
export { createLibp2pNetwork } from './network/libp2p-network.ts';
export type { Libp2pNetwork, NetworkDeps } from './network/libp2p-network.ts';
export { networkDefaults } from './network/network-options.ts';
export type { NetworkOptions } from './network/network-options.ts';
export { parsePeerId, peerOfPublicKey, publicKeyOfPeer } from './network/addresses.ts';
export type { Stranger } from './network/cluster-noise.ts';
export type { Traffic } from './network/traffic.ts';
export { createSwarm } from './create-swarm.ts';
export type { QuarrySwarm, SwarmDeps, SwarmMember } from './quarry-swarm.ts';
export type { Role } from './scheduler/fetch-events.ts';
export type { HoldRequest } from './images/holding.ts';
export type { HoldAnswer, HoldState, SteerMessage } from './protocol/hold-messages.ts';
export { decodeOrder, encodeOrder, subjectOf } from './protocol/operator-messages.ts';
export type { Order, OrderWord } from './protocol/operator-messages.ts';
export type { SolePack, AskedAbout } from './inventory/have-survey.ts';
export type { IssueReport, OrderOptions } from './orders/order-keeper.ts';
export type { OnMemberRequest, ViewsOptions } from './orders/member-requests.ts';
export type { ImagesOptions } from './images/image-deps.ts';
export type { SealedStore } from './images/sealed-images.ts';
export type { MayIssue } from './images/tickets.ts';
export { swarmDefaults } from './options.ts';
export type { ChosenSwarmOptions, SwarmOptions } from './options.ts';
export type { DrainOptions, LeaveStatus } from './transfer/drain.ts';
export type * from './transfer/transfer-events.ts';
export type { SwarmCounters, SwarmFigures, SwarmStatus } from './swarm-status.ts';
