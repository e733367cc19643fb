export * from './namespaces.ts';
export { FRAME_BYTES, FRAME_PAYLOAD_BYTES } from './network-plan.ts';
export * from './small-network.ts';
export * from './test-network.ts';
