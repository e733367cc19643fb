export * from './nova-compute.ts';
export * from './start-nova-api.ts';
