//! The certificate that a caller showed, by the names in it. Who signed it was judged at the handshake.

use std::any::Any;

use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::HttpRequest;
use actix_web::dev::Extensions;
use actix_web::rt::net::TcpStream;
use dedup_runtime::tls;

struct Names(Vec<String>);

/// Keeps the names with a new connection.
pub fn keep(connection: &dyn Any, data: &mut Extensions) {
    let Some(connection) = connection.downcast_ref::<TlsStream<TcpStream>>() else { return };
    let shown = connection.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    if let Some(certificate) = shown {
        data.insert(Names(tls::names(certificate)));
    }
}

/// The names in the certificate that this request's connection was opened with.
pub fn names(request: &HttpRequest) -> &[String] {
    request.conn_data::<Names>().map_or(&[], |names| &names.0)
}
