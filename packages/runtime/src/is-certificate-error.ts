import { codesOf } from './coded-error.ts';

/** The codes of OpenSSL and Node.js for a certificate that is not trusted. */
const CERTIFICATE_ERROR = /CERT|UNABLE_TO_VERIFY|INVALID_CA/;

/** Whether a connection has failed because this host does not trust the certificate of the server. */
export function isCertificateError(error: unknown): boolean {
  return codesOf(error).some((code) => CERTIFICATE_ERROR.test(code));
}
