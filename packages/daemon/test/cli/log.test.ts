import { execFile } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, test } from 'vitest';
import { withoutSecrets } from '../../src/cli/without-secrets.ts';

const root = join(import.meta.dirname, '..', '..', '..', '..');
const TOKEN = 'gAAAAABmZ-a_token-that-nobody-may-see';

/** Runs the script in a child process and returns the log output. */
async function logged(
  format: 'json' | 'text',
  level: string,
  script: string,
  before = '',
  shell = 'exec "$@"',
): Promise<string> {
  const log = join(root, 'packages/daemon/src/cli/log.ts');
  const text = `import { createLog } from ${JSON.stringify(log)};
    ${before}
    const log = createLog({ format: '${format}', level: '${level}' });
    const TOKEN = '${TOKEN}';
    ${script}`;
  const args = ['--conditions=source', '--input-type=module', '-e', text];
  return (await promisify(execFile)('sh', ['-c', shell, 'sh', process.execPath, ...args], { cwd: root })).stderr;
}

describe('daemon log', () => {
  test.each(['json', 'text'] as const)(
    'writes exactly one line per entry, even if a name contains control characters (%s)',
    async (format) => {
      const name = JSON.stringify('a\u001b[2J\r\n<3>forged\u007f\u009b\u202e');
      const text = await logged(
        format,
        'info',
        `log.info(${name}, { name: ${name}, [${name}]: [new Error(${name})] });`,
      );
      expect(text).toMatch(/^[ -~]*forged[ -~]*\n$/);
    },
  );

  test.each(['json', 'text'] as const)(
    'redacts secrets in fields, nested objects, errors and child loggers (%s)',
    async (format) => {
      const text = await logged(
        format,
        'debug',
        `log.info('a', { token: TOKEN, image: 'one' });
       log.debug('b', { request: { headers: { 'X-Auth-Token': TOKEN, Authorization: 'Bearer ' + TOKEN } } });
       log.warn('c', { error: Object.assign(new Error('cannot ask http://admin:hunter2@glance/ with ' + TOKEN), { code: 'X' }) });
       log.child({ serviceToken: TOKEN }).error('d', { list: [{ deep: { clusterKey: TOKEN, privateKey: new Uint8Array(32) } }] });
       log.info('e', { line: 'quarry-cluster-key-v1:abcdefghijklmnop', tokens: 3, isSecret: true, secret: { of: TOKEN } });`,
      );
      expect(text).not.toContain('nobody-may-see');
      expect(text).not.toContain('hunter2');
      expect(text).not.toContain('abcdefghijklmnop');
      expect(text.trim().split('\n').length).toBeGreaterThanOrEqual(5);
      expect(text).toMatch(format === 'json' ? /"tokens":3/ : /tokens=3/);
      expect(text).toContain('http://[redacted]@glance/');
    },
  );

  test('writes one JSON object per line, with the time, level, message and fields', async () => {
    const text = await logged(
      'json',
      'info',
      `log.debug('no', {}); log.warn('image not fetched', { image: 'one', error: new Error('why') });`,
    );
    const line = JSON.parse(text) as Record<string, unknown>;
    expect(line).toMatchObject({ level: 'warn', msg: 'image not fetched', image: 'one', error: { message: 'why' } });
    expect(new Date(String(line.time)).getTime()).toBeGreaterThan(0);
  });

  test.each(['json', 'text'] as const)(
    'adds syslog priority prefixes only when writing to the systemd journal (%s)',
    async (format) => {
      const script = `log.debug('a'); log.info('b'); log.warn('c'); log.child({ peer: 'p' }).error('d');`;
      const asJournal = `const { dev, ino } = process.getBuiltinModule('node:fs').fstatSync(2, { bigint: true });
      process.env.JOURNAL_STREAM = dev + ':' + ino;`;
      const lines = (await logged(format, 'debug', script, asJournal)).trimEnd().split('\n');
      expect(lines.map((line) => line.slice(0, 3))).toEqual(['<7>', '<6>', '<4>', '<3>']);
      expect(await logged(format, 'debug', script, `process.env.JOURNAL_STREAM = '1:1';`)).not.toContain('<');
    },
  );

  describe.each([
    ['pipe', '"$@" 2>&1 | cat >&2'],
    ['file', 'file=$(mktemp); "$@" 2> "$file"; cat "$file" >&2; rm "$file"'],
  ])('log written to a %s', (_, shell) => {
    test.each([
      ['process.exit()', `log.info('the end'); process.exit();`],
      ['a fatal error', `void Promise.reject(new Error('the end'));`],
    ])('flushes the last log lines before %s', async (_, end) => {
      const burst = `log.info('x'.repeat(700_000));`; // more than the kernel accepts in one write
      const lines = (await logged('json', 'info', burst + end, '', shell)).trimEnd().split('\n');
      expect(lines.map((line) => line.includes('the end'))).toEqual([false, true]);
    });
  });

  test('redacts a long string in linear time', () => {
    const long = 'a.'.repeat(500_000); // a quadratic algorithm would take many minutes
    expect(withoutSecrets(`${long} x://user:secret@host`) === `${long} x://[redacted]@host`).toBe(true);
  });

  test('leaves fields that are not secret unchanged', () => {
    const fields = {
      image: 'one',
      peer: '12D3',
      bytesBySource: { peer: 5 },
      codes: ['A', 'B'],
      tokens: 7,
      tokenCount: 1,
    };
    expect(withoutSecrets(fields)).toEqual(fields);
  });

  // Consistent field names ensure that searching the log for an image finds every line about it.
  test('all log calls use constant messages and consistent field names for images, peers, manifests and errors', () => {
    const sources = [
      'content',
      'daemon',
      'gateway',
      'image',
      'origin',
      'seeder',
      'cache',
      'download',
      'network',
      'tracker',
      'transfer',
    ].flatMap((name) => {
      const directory = join(root, 'packages', name, 'src');
      const files = readdirSync(directory, { recursive: true }).map(String);
      return files.filter((file) => file.endsWith('.ts')).map((file) => join(directory, file));
    });
    let lines = 0;
    for (const file of sources) {
      const calls = readFileSync(file, 'utf8').matchAll(
        /\blog(?:ger)?\.(?:debug|info|warn|error)\(\s*(['"`])([\s\S]*?)\1\s*(?:,\s*\{([^}]*)\})?/g,
      );
      for (const [call, quote = '', message = '', fields = ''] of calls) {
        lines += 1;
        expect(quote === '`' && message.includes('${'), `${file}: ${call}`).toBe(false);
        const names = fields.split(',').map((field) => field.split(':')[0]?.trim() ?? '');
        for (const name of names)
          expect(
            ['ref', 'imageRef', 'imageId', 'peerId', 'from', 'to', 'err', 'manifestId'],
            `${file}: ${call}`,
          ).not.toContain(name);
      }
    }
    expect(lines).toBeGreaterThan(80);
  });
});
