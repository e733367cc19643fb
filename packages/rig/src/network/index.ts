export * from './namespaces.ts';
export * from './small-network.ts';
export * from './test-network.ts';
