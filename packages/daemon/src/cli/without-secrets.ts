/** Matches the names of log fields that contain secrets. */
const SECRET =
  /(^|[-_.])(token|authorization|password|secret|cookie|clusterkey|privatekey|cluster[-_]key|private[-_]key|api[-_]?key)$|(Token|Password|Secret)$/i;
/**
 * Patterns for secrets embedded in text, such as credentials in a URL. Some logged text
 * is client-controlled, so every pattern must match in linear time.
 */
const IN_TEXT: readonly (readonly [RegExp, string])[] = [
  [/:\/\/[^\s/@:]+:[^\s/@]+@/g, '://[redacted]@'],
  [/\b(quarry-(?:cluster|host)-key-v1:)[\w-]+/g, '$1[redacted]'],
  [/\bqjoin1_[\w-]+/g, 'qjoin1_[redacted]'],
  // Keystone Fernet tokens
  [/\bgAAAA[\w=-]{8,}/g, '[redacted]'],
];
const AUTHORIZATION = /\b(Bearer|Basic) [\w.~+/=-]{8,}/gi;
const MAX_DEPTH = 6;

/** Redacts the secrets in a message, which may quote a token or key that was passed in the wrong place. */
export function redact(message: string): string {
  return IN_TEXT.reduce((text, [pattern, by]) => text.replace(pattern, by), message);
}

/** Redacts secrets in a log value, based on field names and known secret formats. Numbers and booleans are kept. */
export function withoutSecrets(value: unknown, depth = 0): unknown {
  if (typeof value === 'string') return redact(value).replace(AUTHORIZATION, '$1 [redacted]');
  if (typeof value !== 'object' || value === null) return value;
  if (ArrayBuffer.isView(value)) return `${value.byteLength} bytes`;
  if (depth >= MAX_DEPTH) return '[deeper]';
  if (Array.isArray(value)) return value.map((item) => withoutSecrets(item, depth + 1));
  if (typeof (value as { toJSON?: unknown }).toJSON === 'function')
    return withoutSecrets((value as { toJSON(): unknown }).toJSON(), depth + 1);
  return Object.fromEntries(
    Object.entries(value).map(([name, field]) => [
      name,
      SECRET.test(name) && typeof field !== 'number' && typeof field !== 'boolean' && field !== undefined
        ? '[redacted]'
        : withoutSecrets(field, depth + 1),
    ]),
  );
}
