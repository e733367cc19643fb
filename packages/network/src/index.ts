export * from './messages.ts';
export type * from './network.ts';
