export * from './base-files.ts';
export * from './image-client.ts';
export * from './nova-compute.ts';
export * from './nova-requests.ts';
export * from './start-nova-api.ts';
