import { mkdirSync, mkdtempSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import { configKeys, settingOf } from '../src/catalogs.ts';
import { changedSettings, withSettings } from '../src/config/config.ts';
import { parseHostAndPort } from '../src/config/value-kind.ts';
import { loadConfig } from '../src/load-config.ts';

const directory = mkdtempSync(join(tmpdir(), 'quarry-config-'));
afterAll(() => rmSync(directory, { recursive: true }));

function fileWith(toml: string): string {
  const path = join(directory, 'quarry.toml');
  writeFileSync(path, toml);
  return path;
}

function errorOf(work: () => unknown): { code: string; message: string } {
  try {
    work();
  } catch (error) {
    return error as { code: string; message: string };
  }
  throw new Error('expected an error');
}

describe('configuration', () => {
  test('uses the defaults without a file or flags, with paths under the data directory', () => {
    const config = loadConfig();
    const { blocks, bsize } = statfsSync('/var/lib');
    expect(config.cache.maxBytes).toBe(Math.floor((blocks * bsize) / 4));
    expect(config.control.socket).toBe('/var/lib/quarry/control.sock');
    expect(config.network.clusterKeyFile).toBe('/var/lib/quarry/cluster.key');
  });

  test.for([
    ['0', ['/ip4/0.0.0.0/tcp/0', '/ip6/::/tcp/0']],
    ['5000', ['/ip4/0.0.0.0/tcp/5000', '/ip6/::/tcp/5000']],
    ['192.0.2.7:80', ['/ip4/192.0.2.7/tcp/80']],
    ['localhost:0', ['/ip4/127.0.0.1/tcp/0']],
    ['[2001:db8::7]:5000', ['/ip6/2001:db8::7/tcp/5000']],
    ['/ip4/192.0.2.7/tcp/1,[::1]:2', ['/ip4/192.0.2.7/tcp/1', '/ip6/::1/tcp/2']],
  ] as const)('accepts %s as a listen address in a flag and in the file', ([text, addresses]) => {
    const { network } = loadConfig({ flags: { 'network.listen': text, 'network.bulkListen': text } });
    expect(network).toMatchObject({ listen: addresses, bulkListen: addresses });
    const values = text.split(',').map((word) => (/^\d+$/.test(word) ? word : `"${word}"`));
    for (const value of [`"${text}"`, `[${values.join()}]`, ...(values.length === 1 ? values : [])])
      expect(loadConfig({ file: fileWith(`[network]\nlisten = ${value}`) }).network.listen).toEqual(addresses);
  });

  test.for(['65536', '-1', '1.5', '192.0.2.7', '192.0.2.7:65536', 'controller:4747', '4747,', 'http://[::1]:1'])(
    'rejects %s as a listen address',
    (text) => {
      expect(errorOf(() => loadConfig({ flags: { 'network.listen': text } }))).toMatchObject({
        code: 'CONFIG_BAD_VALUE',
        message: expect.stringMatching(/^--listen: .* must be a port/),
      });
    },
  );

  test('defaults network.bulkListen to one port above network.listen, unless it is set explicitly', () => {
    const bulkListen = (listen: string, more: object = {}): readonly string[] =>
      loadConfig({ flags: { 'network.listen': listen, ...more } }).network.bulkListen;
    expect(loadConfig().network.bulkListen).toEqual(['/ip4/0.0.0.0/tcp/4748', '/ip6/::/tcp/4748']);
    expect(bulkListen('/ip4/10.0.0.1/tcp/9,/ip6/::1/tcp/0')).toEqual(['/ip4/10.0.0.1/tcp/10', '/ip6/::1/tcp/0']);
    expect(bulkListen('', {})).toEqual([]);
    expect(bulkListen('/ip4/10.0.0.1/tcp/9', { 'network.bulkListen': '/ip4/10.1.0.1/tcp/7' })).toEqual([
      '/ip4/10.1.0.1/tcp/7',
    ]);
    const tooHigh = errorOf(() => bulkListen('/ip4/10.0.0.1/tcp/65535'));
    expect(tooHigh).toMatchObject({ code: 'CONFIG_BAD_VALUE', message: expect.stringContaining('network.bulkListen') });
  });

  test('parses units in the configuration file, and lets a flag override the file', () => {
    const file = fileWith('[cache]\nmaxBytes = "2GiB"\n[limits]\nuploadBytesPerSecond = "1Gbit/s"\n');
    expect(loadConfig({ file }).cache.maxBytes).toBe(2 * 2 ** 30);
    expect(loadConfig({ file }).limits.uploadBytesPerSecond).toBe(125e6);
    expect(loadConfig({ file, flags: { 'cache.maxBytes': '3GiB' } }).cache.maxBytes).toBe(3 * 2 ** 30);
  });

  test('applies drop-in files over the main file in name order', () => {
    const file = join(directory, 'node.toml');
    mkdirSync(join(directory, 'node.d'));
    writeFileSync(join(directory, 'node.d', 'join.toml'), '[node]\nzone = "a"\n[cache]\nmaxBytes = "2GiB"\n');
    writeFileSync(join(directory, 'node.d', 'local.toml'), '[node]\nzone = "b"\n');
    writeFileSync(join(directory, 'node.d', 'old.toml.bak'), 'not TOML');
    expect(loadConfig({ file })).toMatchObject({ node: { zone: 'b' }, cache: { maxBytes: 2 * 2 ** 30 } });
    writeFileSync(file, '[node]\nzone = "c"\n[log]\nlevel = "debug"\n');
    expect(loadConfig({ file })).toMatchObject({ node: { zone: 'b' }, log: { level: 'debug' } });
  });

  test('lists the settings that differ between two configurations', () => {
    const before = loadConfig();
    const after = loadConfig({ flags: { 'limits.uploadBytesPerSecond': '1Gbit/s', 'node.zone': 'b' } });
    expect(changedSettings(before, before)).toEqual([]);
    expect(changedSettings(before, after)).toEqual(['node.zone', 'limits.uploadBytesPerSecond']);
    expect(changedSettings(withSettings(before, after, ['node.zone']), after)).toEqual(['limits.uploadBytesPerSecond']);
  });

  test('rejects an unknown key, reports the file, and suggests the intended key', () => {
    const file = fileWith('[cache]\nmaxByte = 5\n');
    const error = errorOf(() => loadConfig({ file }));
    expect(error.code).toBe('CONFIG_UNKNOWN_KEY');
    expect(error.message).toContain(file);
    expect(error.message).toContain('cache.maxBytes');
  });

  test('rejects a known key in the wrong section, and suggests the correct section', () => {
    const error = errorOf(() => loadConfig({ file: fileWith('[node]\nlisten = ["/ip4/0.0.0.0/tcp/1"]\n') }));
    expect(error.message).toContain('network.listen');
  });

  test('does not suggest a key if none is similar', () => {
    const error = errorOf(() => loadConfig({ file: fileWith('grantor = 1\n') }));
    expect(error).toMatchObject({ code: 'CONFIG_UNKNOWN_KEY', message: expect.not.stringContaining('mean') });
  });

  test('validates --set like the configuration file, and gives it precedence over flags', () => {
    const set = ['cache.maxBytes=4GiB', 'network.announce=/dns/a/tcp/1,/dns/b/tcp/1'];
    const config = loadConfig({ flags: { 'cache.maxBytes': '3GiB' }, set });
    expect(config.cache.maxBytes).toBe(4 * 2 ** 30);
    expect(config.network.announce).toEqual(['/dns/a/tcp/1', '/dns/b/tcp/1']);
    expect(errorOf(() => loadConfig({ set: ['cache.maxByte=4GiB'] })).message).toContain('cache.maxBytes');
    expect(errorOf(() => loadConfig({ set: ['cache.maxBytes'] })).code).toBe('CONFIG_BAD_VALUE');
  });

  test.for([
    [['watch.everyMs=1m'], 'watch.everyMs'],
    [['origin.tokenFile=/token', 'origin.credentialsFile=/openrc'], 'both set'],
  ] as const)('rejects incompatible settings: %j', ([set, named]) => {
    expect(errorOf(() => loadConfig({ set })).message).toContain(named);
  });

  test('accepts a plain number of bytes only in a file, and only if it is zero or too large to mean another unit', () => {
    const load = (toml: string) => loadConfig({ file: fileWith(toml) });
    expect(load('cache.maxBytes = 20000000000').cache.maxBytes).toBe(2e10);
    expect(load('pins.maxBytes = 0')).toMatchObject({ pins: { maxBytes: 0 } });
    expect(load('limits.originBytesPerSecond = 300000000').limits.originBytesPerSecond).toBe(3e8);
    expect(errorOf(() => load('cache.maxBytes = 30')).message).toContain('30GiB');
    expect(errorOf(() => load('limits.originBytesPerSecond = 300')).message).toContain('300MB/s');
    expect(errorOf(() => loadConfig({ set: ['cache.maxBytes=20000000000'] })).message).toContain('20000000000B');
    for (const key of ['cache.maxBytes', 'limits.originBytesPerSecond'])
      for (const value of ['-1', '0.5', 'nan', 'inf', '1e300', 'true', '""'])
        expect(errorOf(() => load(`${key} = ${value}`)).code, `${key} = ${value}`).toBe('CONFIG_BAD_VALUE');
  });

  test.for([
    'node.dataDirectory=',
    'node.zone=',
    'nova.instancesPath=',
    'cache.minFree=1',
    'gateway.stallMs=0s',
    'limits.giveUpMs=5ms',
    'origin.idleTimeoutMs=0s',
    'nova.readTimeoutMs=0s',
    'pins.recentMs=1M',
  ])('rejects %s, which the daemon would misinterpret', (setting) => {
    expect(errorOf(() => loadConfig({ set: [setting] })).code).toBe('CONFIG_BAD_VALUE');
  });

  test('rejects a value of the wrong type, and describes the expected value', () => {
    const error = errorOf(() => loadConfig({ file: fileWith('[cache]\nmaxBytes = "much"\n') }));
    expect(error.code).toBe('CONFIG_BAD_VALUE');
    expect(error.message).toContain('a size such as');
    expect(errorOf(() => loadConfig({ flags: { 'log.level': 'loud' } })).message).toContain('--log-level');
  });

  test('rejects invalid TOML, and reports the path of a missing file', () => {
    expect(errorOf(() => loadConfig({ file: fileWith('[cache\n') })).code).toBe('CONFIG_UNREADABLE');
    expect(errorOf(() => loadConfig({ file: '/nowhere/quarry.toml' })).message).toContain('/nowhere/quarry.toml');
  });

  test('rejects an incomplete origin configuration, and reports the setting at fault', () => {
    expect(errorOf(() => loadConfig({ flags: { 'origin.kind': 'directory' } })).message).toContain('--origin-path');
    expect(
      errorOf(() => loadConfig({ flags: { 'origin.kind': 'glance', 'origin.url': 'not a url' } })).message,
    ).toContain('origin.url');
    expect(errorOf(() => loadConfig({ flags: { 'origin.path': '/images' } })).message).toContain('origin.kind');
  });

  test('reports that an origin URL must start with http://', () => {
    const flags = { 'origin.kind': 'glance', 'origin.url': 'controller:9292' };
    expect(errorOf(() => loadConfig({ flags })).message).toContain('http://');
  });

  test('rejects a gateway with no Glance URL, an invalid listen address or an unreadable CA file', () => {
    const listen = { 'gateway.listen': '127.0.0.1:9292' };
    const glance = { 'gateway.glance': 'http://controller:9292' };
    expect(errorOf(() => loadConfig({ flags: listen })).message).toContain('--glance');
    const nowhere = errorOf(() => loadConfig({ flags: { 'gateway.listen': '9292', ...glance } }));
    expect(nowhere.message).toContain('host:port');
    const unread = errorOf(() => loadConfig({ flags: { ...listen, ...glance, 'origin.caFile': '/nowhere.pem' } }));
    expect(unread.message).toContain('/nowhere.pem');
    const { gateway } = loadConfig({
      flags: { ...listen, 'origin.kind': 'glance', 'origin.url': 'https://glance.example' },
    });
    expect(gateway.glance).toBe('https://glance.example');
  });

  test.each([
    'http://controller:9292/v2',
    'http://controller:9292/v2/',
    'http://controller:9292/',
    'http://controller:9292',
  ])('accepts %s as the Glance URL, as it may appear in a service catalog', (url) => {
    const gateway = { 'gateway.listen': '127.0.0.1:9292' };
    expect(loadConfig({ flags: { ...gateway, 'gateway.glance': url } }).gateway.glance).toBe('http://controller:9292');
    const { origin } = loadConfig({ flags: { 'origin.kind': 'glance', 'origin.url': url } });
    expect(origin.url).toBe('http://controller:9292');
  });

  test.for(['z'.repeat(65), 'rack\n7'])('rejects a zone that the tracker would not accept: %j', (zone) => {
    expect(errorOf(() => loadConfig({ flags: { 'node.zone': zone } }))).toMatchObject({ code: 'CONFIG_BAD_VALUE' });
  });

  test('prints every default in a form that parses back to the same value', () => {
    for (const key of configKeys) {
      const setting = settingOf(key);
      const displayed: unknown = JSON.parse(setting.kind.show(setting.default));
      expect(setting.kind.parse(displayed), key).toEqual(setting.default);
    }
  });

  test('gives every setting a unique flag', () => {
    const flags = configKeys.map((key) => settingOf(key).flag);
    expect(new Set(flags).size).toBe(flags.length);
  });
});

test.for([
  ['127.0.0.1:80', { host: '127.0.0.1', port: 80 }],
  ['[::1]:9292', { host: '::1', port: 9292 }],
  ['localhost', undefined],
  ['localhost:65536', undefined],
  ['http://localhost:9292', undefined],
] as const)('parses the listen address %s as %o', ([text, address]) => {
  expect(parseHostAndPort(text)).toEqual(address);
});
