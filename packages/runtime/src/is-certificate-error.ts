import { codesOf } from './coded-error.ts';

/** Matches the OpenSSL and Node.js error codes for an untrusted certificate. */
const CERTIFICATE_ERROR = /CERT|UNABLE_TO_VERIFY|INVALID_CA/;

/** Returns whether a connection failed because this host does not trust the server's certificate. */
export function isCertificateError(error: unknown): boolean {
  return codesOf(error).some((code) => CERTIFICATE_ERROR.test(code));
}
