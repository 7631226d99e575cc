//! Checks a service's QUIC format and its servers' ids.

use std::collections::HashMap;

use fairlead_api::balancing::quic::Format;

use super::Checker;
use crate::file::{Invalid, Protocol, Service};

impl Checker<'_> {
    pub(super) fn check_quic(&self, at: &str, service: &Service) -> Result<(), Invalid> {
        let format = self.quic_format(at, service)?;
        let mut owners = HashMap::new();
        for (index, backend) in service.backends.iter().enumerate() {
            let (id, address) = (backend.quic_server_id.as_ref(), &backend.address);
            let problem = match (format.map(Format::id_max), id.map(|id| id.value)) {
                (None, None) => continue,
                (None, Some(_)) => "needs `quic`".to_owned(),
                (Some(_), None) => "is missing; with `quic`, each server needs one".to_owned(),
                (Some(most), Some(id)) if id == 0 || id > most => {
                    format!("must be from 1 to {most}")
                }
                (Some(_), Some(id)) => match owners.insert(id, address.value) {
                    Some(other) => format!("{other} has {id} too; each server needs its own"),
                    None => continue,
                },
            };
            let field = format!("{at}.backends[{index}].quic_server_id");
            let location = id.map_or(address.referenced, |id| id.referenced);
            return Err(self.invalid(field, location, &problem));
        }
        Ok(())
    }

    fn quic_format(&self, at: &str, service: &Service) -> Result<Option<Format>, Invalid> {
        let Some(text) = &service.quic else {
            return Ok(None);
        };
        let wrong = |problem: &str| self.invalid(format!("{at}.quic"), text.referenced, problem);
        if service.protocol != Protocol::Udp {
            return Err(wrong("needs `protocol: udp`"));
        }
        if service.affinity.is_some() {
            return Err(wrong(
                "cannot be combined with `affinity`; `scheduler: sh` gives a client's new connections one server",
            ));
        }
        let format = text.value.parse::<Format>();
        format.map(Some).map_err(|problem| wrong(&problem))
    }
}
