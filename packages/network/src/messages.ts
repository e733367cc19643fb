/**
 * Message encoding, errors and limits. This entry point does not load libp2p, so worker threads and the simulator can
 * import it.
 */
export * as pb from './protobuf.ts';
export type { FieldType, Message } from './protobuf.ts';
export { isBadMessage, SwarmError } from './swarm-error.ts';
export type { SwarmErrorCode } from './swarm-error.ts';
export { waitAtMost, withDeadline } from './deadlines.ts';
export { createHandshakeQueue, hostsByAddress } from './handshake-queue.ts';
export type { HandshakeQueue, HostsByAddress } from './handshake-queue.ts';
export { createRequestLimit } from './peer-limits.ts';
export { headOfCertificate, openCertificate, openCertificateHead } from './certificate.ts';
export type { Certificate, CertifiedFacts, Role } from './certificate.ts';
