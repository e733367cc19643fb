/** Real Glance, Keystone and Nova code from Debian's packages. */
export * from './access-log.ts';
export * from './glance-client.ts';
export * from './glance-config.ts';
export * from './guest-disks.ts';
export * from './keystone-client.ts';
export * from './nova-client.ts';
export * from './start-cloud.ts';
export * from './start-glance.ts';
export * from './start-keystone.ts';
export * from './start-site.ts';
export * from './start-store.ts';
