//! Services' addresses, and VPCs with their subnets and gateways.

use fairlead_metrics::Page;
use fairlead_objects::Cache;
use k8s_openapi::api::core::v1::Service;

use crate::objects::{Objects, Series, distinct, list, text};

#[rustfmt::skip]
pub(crate) fn write(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.services, "service")
        .gauge("kube_service_status_load_balancer_ingress", "Its external addresses.", addresses);
    Objects::new(page, &cache.namespaces, "namespace")
        .gauge("fairlead_namespace_info", "Its VPC.", |it, series| {
            series.info(&[("vpc", cache.vpc_name_of(text(&it.metadata.name)))]);
        });
    Objects::new(page, &cache.vpcs, "vpc")
        .number("fairlead_vpc_pods", "Pods that have its addresses or wait for one.", |it| Some(it.status.pods));
    Objects::new(page, &cache.subnets, "subnet")
        .gauge("fairlead_subnet_used_addresses", "Pods that have its addresses or wait for one.", |it, series| {
            series.add(&[("vpc", it.spec.vpc.as_str())], it.status.addresses.used);
        })
        .gauge("fairlead_subnet_capacity_addresses", "The most pods that fit.", |it, series| {
            series.add(&[("vpc", it.spec.vpc.as_str())], it.status.addresses.total);
        });
    Objects::new(page, &cache.nat_gateways, "nat_gateway")
        .gauge("fairlead_nat_gateway_info", "Its VPC and its node.", |it, series| {
            series.info(&[("vpc", it.spec.vpc.as_str()), ("node", it.status.node.as_str())]);
        });
}

fn addresses(service: &Service, series: &mut Series<'_, '_>) {
    let status = service.status.as_ref();
    let Some(balancer) = status.and_then(|it| it.load_balancer.as_ref()) else {
        return;
    };
    let all = list(&balancer.ingress).iter();
    let all = all.map(|it| (text(&it.ip), text(&it.hostname)));
    for (ip, hostname) in distinct(all, |address| address) {
        series.info(&[("ip", ip), ("hostname", hostname)]);
    }
}
