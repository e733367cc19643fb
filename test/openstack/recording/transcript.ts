/**
 * Formats requests and responses as text. Request IDs, dates, generated IDs, the server address and hop-by-hop headers
 * are normalized, so that recordings that differ only in these respects compare equal.
 */
import { createHash } from 'node:crypto';
import { headerOf, type Exchange, type Message } from './parse-exchanges.ts';

/** Binary bodies, and text bodies longer than this, are represented by their hash. */
const MAX_PRINTED_BYTES = 20_000;

/** Returns one string per exchange, followed by `outcomes`, the results that the client reported. */
export function transcribe(exchanges: readonly Exchange[], outcomes: readonly string[], url: string): string[] {
  const normalize = createNormalizer(new URL(url).host);
  const formatted = exchanges.map(({ request, responses }) => {
    const lines = [
      ...linesOf('>', request, normalize, {
        showsBody: responses.every(({ isComplete }) => isComplete) && request.isComplete,
      }),
      ...responses
        .filter(({ startLine }) => !startLine.includes(' 100 ')) // uWSGI never sends 100 Continue
        .flatMap((response) => linesOf('<', response, normalize, { showsBody: true })),
    ];
    if (responses.length === 0) lines.push('< (no response)');
    return lines.join('\n');
  });
  return [...formatted, ...outcomes.map(normalize)];
}

type Normalizer = (text: string) => string;

function linesOf(
  sign: string,
  message: Message,
  normalize: Normalizer,
  { showsBody }: { readonly showsBody: boolean },
): string[] {
  const lines = [normalize(message.startLine)];
  for (const [name, value] of message.headers) {
    // Skip hop-by-hop headers, which a proxy sets separately on each side (RFC 9110, section 7.6.1). Also skip `Date`,
    // which uWSGI omits and a proxy adds (section 6.6.1).
    if (sign === '<' && /^(connection|keep-alive|transfer-encoding|date)$/i.test(name)) continue;
    lines.push(`${name.toLowerCase()}: ${normalize(value)}`);
  }
  // The body is omitted for incomplete exchanges: if the server rejects a request early, the amount sent varies.
  if (showsBody && message.body.length > 0) lines.push(...bodyOf(message, normalize).split('\n'));
  if (!message.isComplete && sign === '<') lines.push('(truncated)');
  return lines.map((line) => `${sign} ${line}`);
}

function bodyOf(message: Message, normalize: Normalizer): string {
  const type = headerOf(message, 'content-type') ?? '';
  const isText = /json|^text\//.test(type);
  if (isText && message.body.length <= MAX_PRINTED_BYTES) return normalize(message.body.toString());
  const hash = createHash('sha256').update(message.body).digest('hex');
  return `(${message.body.length} bytes, sha256 ${hash})`;
}

function createNormalizer(host: string): Normalizer {
  const numbers = new Map<string, number>();
  const numbered = (kind: string, value: string): string => {
    const number = numbers.get(value) ?? numbers.size + 1;
    numbers.set(value, number);
    return `${kind}-${number}`;
  };
  return (text) =>
    text
      .replaceAll(host, 'SERVER')
      .replaceAll(/\breq-[0-9a-f-]{36}\b/g, 'REQUEST')
      .replaceAll(/\bgAAAAA[\w-]{100,}={0,2}/g, (token) => numbered('TOKEN', token))
      .replaceAll(/\b[0-9a-f]{8}((-|%2d)[0-9a-f]{4}){3}-[0-9a-f]{12}\b/gi, (id) => numbered('ID', id))
      .replaceAll(/\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ/g, 'TIME');
}
