// Lets the official Node client use TLS with nodes that have IP addresses instead of host names:
//
//   node --require ./tls-to-ip-addresses.cjs app.js
//
// @grpc/grpc-js 1.14 sends the address as the server name (SNI), which Node.js 26 rejects. This omits
// the server name. The certificate is still verified against the address.
const net = require("node:net");
const tls = require("node:tls");

const connect = tls.connect;
tls.connect = (options, ...rest) => {
  if (!net.isIP(options?.servername ?? "")) {
    return connect(options, ...rest);
  }
  return connect({ ...options, host: options.servername, servername: undefined }, ...rest);
};
