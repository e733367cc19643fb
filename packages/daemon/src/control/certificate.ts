import { execFile } from 'node:child_process';
import { generateKeyPairSync, X509Certificate } from 'node:crypto';
import { mkdir, mkdtemp, open, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { isIP } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import process from 'node:process';
import { promisify } from 'node:util';
import { errorCode, messageOf } from '@quarry/runtime';
import { ControlError } from './control-error.ts';

interface CertificateRequest {
  /** Where `control.crt` and `control.key` are made; nothing there is replaced. */
  readonly directory: string;
  /** Host names and IP addresses by which the daemon is reached; the first is the subject. */
  readonly names: readonly string[];
  readonly days: number;
}

export interface MadeCertificate {
  readonly certFile: string;
  readonly keyFile: string;
  /** SHA-256, hex with colons. */
  readonly fingerprint: string;
  readonly validTo: string;
}

/**
 * A key (P-256, mode 0600) and its self-signed certificate. Node can make keys but no certificates, so `openssl` makes
 * the certificate. It reads the key from the file, never from its command line. Rejects with CONTROL_FILE_UNUSABLE.
 */
export async function makeCertificate({ directory, names, days }: CertificateRequest): Promise<MadeCertificate> {
  const [subject] = names;
  const bad = names.find((name) => isIP(name) === 0 && !/^(?=.{1,253}$)[a-z\d]([a-z\d.-]*[a-z\d])?$/i.test(name));
  if (subject === undefined || bad !== undefined)
    throw new ControlError(
      'CONTROL_BAD_REQUEST',
      `a certificate is for host names or addresses, not for "${bad ?? ''}"`,
    );
  const certFile = join(directory, 'control.crt');
  const keyFile = join(directory, 'control.key');
  const { privateKey } = generateKeyPairSync('ec', {
    namedCurve: 'P-256',
    privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
    publicKeyEncoding: { type: 'spki', format: 'pem' },
  });
  await explained(mkdir(directory, { recursive: true, mode: 0o700 }), directory);
  const work = await mkdtemp(join(tmpdir(), 'quarry-certificate-'));
  const made: string[] = [];
  try {
    await explained(writeNew(keyFile, privateKey, 0o600, made), keyFile);
    const settingsFile = join(work, 'openssl.cnf');
    await writeFile(settingsFile, opensslSettings(subject, names));
    const words = `req -x509 -new -sha256 -days ${days}`.split(' ');
    const certificate = await openssl([...words, '-config', settingsFile, '-key', keyFile]);
    await explained(writeNew(certFile, certificate, 0o644, made), certFile);
  } catch (error) {
    for (const path of made) await rm(path, { force: true });
    throw error;
  } finally {
    await rm(work, { recursive: true, force: true });
  }
  const { fingerprint256, validTo } = new X509Certificate(await readFile(certFile));
  return { certFile, keyFile, fingerprint: fingerprint256, validTo };
}

/**
 * Writes a new file that belongs to the owner of the directory, also if root runs this. The owner must not gain access
 * to another file that way: an existing file or link is not followed, and the owner is changed by file handle, not by
 * name.
 */
async function writeNew(path: string, text: string, mode: number, made: string[]): Promise<void> {
  await using file = await open(path, 'wx', mode);
  made.push(path);
  if (process.getuid?.() === 0) {
    const { uid, gid } = await stat(dirname(path));
    await file.chown(uid, gid);
  }
  await file.writeFile(text);
  await file.sync();
}

/** Uses its own OpenSSL configuration, because the default adds extensions that differ between systems. */
function opensslSettings(subject: string, names: readonly string[]): string {
  return [
    '[req]',
    'prompt = no',
    'distinguished_name = name',
    'x509_extensions = extensions',
    '[name]',
    `CN = ${subject.slice(0, 64)}`,
    '[extensions]',
    'basicConstraints = critical,CA:FALSE',
    'keyUsage = critical,digitalSignature',
    'extendedKeyUsage = serverAuth',
    `subjectAltName = ${names.map((name) => `${isIP(name) === 0 ? 'DNS' : 'IP'}:${name}`).join(',')}`,
    '',
  ].join('\n');
}

/** Runs openssl and resolves to its output. */
async function openssl(words: readonly string[]): Promise<string> {
  try {
    const { stdout } = await promisify(execFile)('openssl', words, { timeout: 30_000 });
    return stdout;
  } catch (cause) {
    const isAbsent = errorCode(cause) === 'ENOENT';
    const [reason, ...lines] = messageOf(cause).split('\n');
    throw new ControlError(
      'CONTROL_FILE_UNUSABLE',
      isAbsent
        ? 'openssl is not installed, and Quarry needs it to create a certificate. Install it, or set control.certFile and control.keyFile to your own certificate'
        : `openssl could not create a certificate: ${reason}`,
      { cause, details: { lines } },
    );
  }
}

async function explained(doing: Promise<unknown>, path: string): Promise<void> {
  try {
    await doing;
  } catch (cause) {
    const code = errorCode(cause) ?? String(cause);
    throw new ControlError(
      'CONTROL_FILE_UNUSABLE',
      code === 'EEXIST' ? `${path} exists. Move it away, or use another --directory` : `cannot write ${path} (${code})`,
      { cause, details: { path } },
    );
  }
}
