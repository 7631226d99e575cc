/// A value of `vpcs`: the VPC's pods reach the outside from their node's address.
pub const VPC_MASQUERADE: u32 = 1;
