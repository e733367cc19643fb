export type { Member, Role } from './members/member.ts';
export { channelNumbers } from './service.ts';
export type * from './service.ts';
export type * from './segments/fetcher-port.ts';
