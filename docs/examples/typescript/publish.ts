/** Publish a PDF file: node publish.js FILE ID */

import { Producer } from "./producer.js";

const [path = "", messageId = ""] = process.argv.slice(2);
const { claim } = await new Producer().publish({
  tenantId: "acme",
  eventType: "DocumentUploaded",
  messageId, // the same on every attempt
  payload: { path },
  contentType: "application/pdf",
});
console.log(`published ${claim?.contentLength} bytes`);
